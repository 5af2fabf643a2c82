import uuid

import api
import pytest
from user import Release


@pytest.fixture
def release():
    with Release(f"test-{uuid.uuid4().hex[:8]}") as release:
        yield release
        # pytest shows this after a failure.
        release.run("kubectl get pods,persistentvolumeclaims,events --output wide")
        print(release.logs()[-20_000:])
        api.call(f"namespaces/{release.namespace}", method="DELETE")


def pytest_collection_modifyitems(items):
    """Starts the longest tests first."""
    items.sort(key=lambda item: item.path.name not in ("test_production.py", "test_readme.py", "test_upgrades.py"))
    # Each worker begins with two adjacent tests, and two of the first four are too long for one.
    for position in range(1, min(len(items), 6), 2):
        items.insert(position, items.pop())
