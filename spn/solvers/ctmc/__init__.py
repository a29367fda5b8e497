"""Analysis of nets whose marking process is a continuous-time Markov chain."""
