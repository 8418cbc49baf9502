"""Store jobs in SQL. A request becomes a row; a dispatcher claims it, holds it by a lease, and ends it once. Start with `store.py`.

    store.py          JobStore, the interface for the rest of the server
    admission.py      create a job, within the limits of the queue and its tenant
    claims.py         read the front of the queue, and claim a tenant's next jobs
    transitions.py    change a claimed job, if the claim still holds
    pages.py          list jobs, files and batches
    outbox.py         webhooks to deliver
    batches.py        batches and their lines; files.py: the files of their requests and results
    keys.py           API keys and webhook secrets; tenants.py: limits of tenants
    known_names.py    whether there is any record of a tenant, key, end user or model
    live.py           live jobs, for autoscaling; gauges.py: their number, for metrics; analytics.py: ended jobs
    usage.py          what ended jobs have used, by tenant, key and end user
    oversight.py      list all tenants' jobs, and pause the queue; selection.py: an operator's filters
    bulk.py           cancel or retry many jobs; retries.py: requeue ended ones; audit_log.py: what operators have done
    personal_data.py  find and delete the rows that name a tenant or its end users
    leftovers.py      the locations where a crash may have left files
    tables.py         all tables; migrations/: their history
    db/               connections to SQLite or PostgreSQL, transactions and notifications

Plain SQL without a broker. Everything here blocks: call it in a thread.
"""
