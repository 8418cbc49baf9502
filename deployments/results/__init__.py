"""Track the results that jobs leave in the artifact store: which jobs own them, who may reuse them, and when they are deleted.

    index.py        the table of results, and that of their owners
    job_results.py  the results of one attempt: own them, find them, add the parts of its stream
    reports.py      index what stages have written
    seen.py         find the steps whose frames a client already has
    erasure.py      remove jobs, surplus results, and files without an owner

Everything here blocks: call it in a thread.
"""
