# The long statistical and scale checks, which are too slow for every push, and all tests that compare
# with an outside program.
name: Verify

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  verify:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends lmodern texlive-latex-recommended texlive-pictures
      - run: python -m pip install -e ".[test]" --group outside
      - name: Fail if an outside program is missing, because its tests would be skipped
        run: |
          python -c "import accelerate, cvc5, deepspeed, lightning, lxml.etree, mpi4py.MPI, peft, pm4py, simpy, stormpy, torch, torchvision, transformers"
          mpiexec --version
          pdflatex --version
          google-chrome --version
      - run: python -m pytest tests/verify -n auto --dist worksteal --durations=20 -rs
      - name: Run the other tests, of which some use Storm, SimPy, MPI, LaTeX or a browser
        if: ${{ !cancelled() }}
        run: python -m pytest -m "" -n auto --dist worksteal -rs
