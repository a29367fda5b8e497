"""Parsing of model files into syntax trees."""
