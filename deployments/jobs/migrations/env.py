"""Apply the schema migrations of the job database.

Alembic runs this file. The function `migrate` in `__init__.py` starts Alembic, and supplies the database connection.
"""

from alembic import context

context.configure(connection=context.config.attributes["connection"])
with context.begin_transaction():
    context.run_migrations()
