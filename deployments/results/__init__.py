"""Everything that jobs leave in the artifact store, and who owns it.

    index.py    the table of results, and that of their owners
    job_results.py   the results of one attempt: own them, find them, add the parts of its stream
    reports.py  index what stages have written
    seen.py     which steps would make frames anew that a client already has
    erasure.py  remove jobs, surplus results, and files without an owner

Everything here blocks: call it in a thread.
"""
