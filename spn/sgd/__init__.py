"""Prediction of distributed training: trace -> steps -> job -> workload -> library model.

Data flows through the packages in this order:

- ``reading`` converts traces and logs to a profile.
- ``job`` defines that profile, and reduces it to a workload.
- ``hardware`` describes the cluster.
- ``model`` combines both with the user's values to configure a net.
- ``prediction`` calibrates and simulates such nets. Start reading at ``prediction.run``.
- ``planning`` searches among many predictions.

``comparison`` compares mechanisms. Three modules are shared: ``mechanism`` reads the model files,
``empirical`` holds the constants that come from experience, and ``caveat`` defines ranked warnings.
"""
