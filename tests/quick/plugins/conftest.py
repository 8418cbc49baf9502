from tests.support.plugins import example, site

__all__ = ["example", "site"]
