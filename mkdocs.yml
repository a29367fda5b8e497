# Install the docs extra, then run `mkdocs serve` or `mkdocs build --strict`.
site_name: spn
site_description: Stochastic Petri nets, from profiling traces to throughput
use_directory_urls: false  # pages open from a folder too
exclude_docs: |
  site/*
  !site/site.css
not_in_nav: |
  mechanism-*.md
hooks: [docs/site/hooks.py]

theme:
  name: material  # maintained to May 2027; its successor Zensical takes the same file
  font: false  # nothing is fetched from elsewhere
  icon:
    logo: material/graph-outline
  features: [navigation.tabs, navigation.top, navigation.indexes, content.code.copy, search.highlight, toc.follow]
  palette:
    - media: "(prefers-color-scheme)"
      toggle: {icon: material/brightness-auto, name: Light}
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: {icon: material/brightness-7, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: {icon: material/brightness-4, name: System}

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            docstring_style: numpy
            docstring_options: {warn_missing_types: false}
            heading_level: 3
            show_root_heading: true
            show_root_full_path: false
            show_source: false
            show_signature_annotations: true
            separate_signature: true
            members_order: source
            filters: ["!^_"]

markdown_extensions:
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.superfences
  - pymdownx.inlinehilite

extra_css: [site/site.css]
extra: {generator: false}

validation:
  nav: {omitted_files: warn, not_found: warn, absolute_links: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}

nav:
  - Home: index.md
  - Tutorials:
      - tutorials/first-net.md
      - tutorials/sgd-net.md
      - tutorials/new-mechanism.md
      - tutorials/predict.md
      - tutorials/staleness-limit.md
      - Notebooks:
          - notebooks/1-first-net.md
          - notebooks/2-from-trace-to-throughput.md
          - notebooks/3-comparing-mechanisms.md
  - Cookbook: cookbook.md
  - How-to guides:
      - how-to/install.md
      - how-to/watch.md
      - how-to/solve.md
      - how-to/compare.md
      - how-to/size.md
      - how-to/tickets.md
      - how-to/prove.md
      - how-to/traces.md
      - how-to/clusters.md
      - how-to/runs.md
      - how-to/memory.md
      - how-to/plan.md
      - how-to/fitting.md
      - how-to/visualise.md
      - how-to/python.md
      - how-to/long-runs.md
      - how-to/editors.md
  - Reference:
      - reference/glossary.md
      - reference/language.md
      - reference/commands.md
      - reference/analyses.md
      - reference/api.md
      - reference/mechanisms.md
      - reference/prediction.md
      - reference/gallery.md
      - reference/traces.md
      - reference/tables.md
      - reference/formats.md
      - Errors and warnings:
          - reference/errors/index.md
          - reference/errors/syntax.md
          - reference/errors/model.md
          - reference/errors/solvers.md
          - reference/errors/simulation.md
          - reference/errors/files.md
          - reference/errors/commands.md
          - reference/errors/questions.md
          - reference/errors/warnings.md
      - reference/limits.md
      - reference/stability.md
      - reference/architecture.md
  - Theory:
      - theory/prediction.md
      - theory/server-links.md
      - theory/semantics.md
      - theory/structure.md
      - theory/one-size.md
      - theory/numerics.md
      - theory/general-delays.md
      - theory/simulation.md
      - theory/replicas.md
      - theory/references.md
  - Evidence:
      - validation.md
      - validation-files.md
      - validation-intervals.md
      - benchmarks.md
      - papers.md
      - comparison.md
