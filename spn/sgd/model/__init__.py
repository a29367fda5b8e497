"""The mechanism and the parameter values that model a job."""
