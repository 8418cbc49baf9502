"""URLs as providers and other drivers write them, and what libpq gets for each. Nothing connects."""

from urllib.parse import quote

import pytest
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import create_engine

from deployments.jobs.db.database_url import parse_url

PRIMARY = "target_session_attrs=read-write"
URLS = {
    "postgresql+psycopg://": "",
    "postgres://ada:pw@db:5433/jobs\n": "user=ada password=pw host=db port=5433 dbname=jobs",
    "postgresql://db?sslmode=require&channel_binding=require": "host=db sslmode=require channel_binding=require",
    "postgresql://one:1,two:2/jobs": f"host=one,two port=1,2 dbname=jobs {PRIMARY}",
    "postgresql://one,[::1]:2": f"host=one,::1 port=5432,2 {PRIMARY}",
    "postgresql://one,two?port=7&target_session_attrs=any": "host=one,two port=7,7 target_session_attrs=any",
    "postgresql+psycopg://?host=one:1&host=two:2": f"host=one,two port=1,2 {PRIMARY}",
    "postgresql://ada@[::1]:5433": "user=ada host=::1 port=5433",
    "postgresql://db?options=endpoint%3Dep-1": "host=db options=endpoint=ep-1",
    "postgresql://db?options=-c+search_path=ours": "host=db options='-c search_path=ours'",
    "postgres://postgres.ref@db?connection_limit=1&supa=base-pooler.x": "user=postgres.ref host=db",
    "postgres://db?schema=ours": "host=db options='-c search_path=ours'",
    "postgres://ada@/jobs?host=/cloudsql/p:r:i": "user=ada dbname=jobs host=/cloudsql/p:r:i",
    "postgres://localhost/jobs?host=/cloudsql/p:r:i": "dbname=jobs host=/cloudsql/p:r:i",
    "postgres://%2Fcloudsql%2Fp%3Ar%3Ai/jobs": "dbname=jobs host=/cloudsql/p:r:i",
    "postgresql+pg8000://?unix_sock=/cloudsql/p:r:i/.s.PGSQL.5432": "host=/cloudsql/p:r:i port=5432",
    "postgresql+psycopg2://ada@server:pw@db": "user=ada@server password=pw host=db",
    "postgresql+asyncpg://db?ssl=verify-full": "host=db sslmode=verify-full",
    "jdbc:postgresql://db:1/jobs?user=ada@server&ssl=true": "host=db port=1 dbname=jobs user=ada@server sslmode=require",
    "postgresql://db:1?user=ada@server": "host=db port=1 user=ada@server",
    "postgresql://db?sslmode=verify-full&ssl=true": "host=db sslmode=verify-full",
    "host=db user=ada password='p w://'": "host=db user=ada password='p w://'",
}


def options_for(url):
    engine = create_engine(parse_url(url))
    _, options = engine.dialect.create_connect_args(engine.url)
    return {name: str(value) for name, value in options.items() if name != "context"}


@pytest.mark.parametrize("url", URLS)
def test_libpq_gets_what_the_url_means(url):
    assert options_for(url) == conninfo_to_dict(URLS[url])


@pytest.mark.parametrize("password", ["p@ss", "a/b+c=", "12/34", "wh?t#", "a?b=c", "a@b?c/d@", "100%", "[a]:b, ü", "endpoint=ep-1;pw"])
def test_a_password_may_be_escaped_or_not(password):
    for written in (password, quote(password, safe="")):
        options = options_for(f"postgres://ada:{written}@db/jobs?application_name=a@b")
        assert options == {"user": "ada", "password": password, "host": "db", "dbname": "jobs", "application_name": "a@b"}
