"""Loading and exporting of models. The file formats of other tools are in ``formats``."""
