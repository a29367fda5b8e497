"""The devices and networks on which a job runs.

``network`` estimates the bandwidth and latency of links from benchmarks and timed transfers.
``cluster`` reads cluster files, and combines them with those estimates.
"""
