"""Interactive token game in the browser, based on :mod:`spn.core.net.semantics`."""
