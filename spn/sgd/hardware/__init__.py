"""The devices and networks on which a job runs."""
