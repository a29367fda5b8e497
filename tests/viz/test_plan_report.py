"""The reports of predictions and plans, in a browser."""

import spn

JOB = {"compute": "500 ms", "size": "500 MB", "spread": 0, "batch": 24, "samples": "1M", "price": 3}


def open_report(tab, result, folder):
    spn.save(result, folder / "report.html")
    tab.goto((folder / "report.html").as_uri())
    return tab.inner_text("body")


def test_a_plan_leads_with_its_answer(tab, tmp_path):
    plans = spn.plan(deadline="2 h", workers=[2, 8], params=JOB, n_jobs=1)
    text = open_report(tab, plans, tmp_path)
    parts = "Recommended plan", "Time against cost", "Pareto front of", "Settings of the plan"
    assert sorted(parts, key=text.index) == list(parts)
    assert "Where the time goes" not in text
    tab.click("text=Step time, memory and inputs")
    assert "Where the time goes" in tab.inner_text("body")
    assert "worker 7" in tab.content()
    assert tab.evaluate("document.documentElement.scrollWidth <= innerWidth")


def test_a_single_point_has_no_scaling_plot(tab, tmp_path):
    text = open_report(tab, spn.predict(workers=2, params=JOB, n_jobs=1), tmp_path)
    assert "Where the time goes" in text
    assert "Predicted throughput" not in text
