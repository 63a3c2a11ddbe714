"""The load of an app with tenants, for the simulator and for `zkv chaos --tenants`.

Begin with `load.py`, which has the callers and the final checks. `billing.py` is the app that they use, and `worker.py`
runs its jobs. `history.py` records each call as statements of the model in `model.py`. `reports.py` adds reports, and
`copy.py` stands for their tables in the simulator.
"""
