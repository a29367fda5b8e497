"""The token game: a net played firing by firing, by the rules of :mod:`spn.core.net.semantics`, on
a page in the browser.
"""
