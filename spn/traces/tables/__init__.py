"""Reading of tables, whether they hold durations, events or measured runs.

Each format (`text`, `workbook`, `parquet`, `frames`) yields a `sheet`: headings and rows of text.
`columns` interprets the headings, and `cells` and `dates` the text. For a table of durations,
`roles` says what each column is for, `meaning` derives one duration per row, and `records` builds
the trace.
"""
