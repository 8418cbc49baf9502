"""Claim jobs from the database, run their plans on the stage deployments, and deliver webhooks.

Start with `dispatcher.py`, the Serve deployment. `job_planner.py` plans a claimed job, and `plan_runner.py` calls the stages.
"""
