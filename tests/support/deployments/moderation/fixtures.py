"""a stand-in for OpenAI's moderations"""

import pytest

from tests.support.deployments.moderation.stand_in import moderations


@pytest.fixture
def moderator():
    with moderations() as server:
        yield server
