"""The devices and networks on which a job runs.

``network`` estimates the bandwidth and latency of links from benchmarks and timed transfers.
``nccl_tests`` and ``iperf`` parse the output of those benchmarks.
``cluster`` reads cluster files, and combines them with those estimates.
"""
