"""Run the command line as ``python -m spn``."""

from spn.cli.main import main

if __name__ == "__main__":
    raise SystemExit(main())
