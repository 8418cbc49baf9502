"""Provide the server's traces (OpenTelemetry), metrics (Prometheus) and logs. Start with `traces.py` or `metric_table.py`."""
