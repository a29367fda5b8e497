"""The model language: parser, type checker, elaboration and formatter."""
