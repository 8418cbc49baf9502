"""Choose a layout: which stages of which models run on which GPUs, and with how many replicas.

`rehearsed_costs.py` computes the memory and time of each stage. `planner.py` compares the possible layouts; start there.
`applications.py` turns the chosen one into a serve config. `layout.py` defines the result.
"""
