"""Track the results that jobs leave in the artifact store: which jobs own them, who may reuse them, and when they are deleted.

    index.py        the database tables of the results, and of the jobs that own them
    job_results.py  find a job's cached results, and register the job as their owner
    reports.py      add the results that stages have stored to the index
    seen.py         find the steps whose frames a client already has
    erasure.py      delete jobs and orphaned files, and evict results from a full cache

Everything here blocks: call it in a thread.
"""
