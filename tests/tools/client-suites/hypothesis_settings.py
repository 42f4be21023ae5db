"""A plugin of pytest for the tests of python-etcd3, which predate a check of Hypothesis."""

from hypothesis import HealthCheck, settings

# Each example starts etcdctl, so the default of 100 would take minutes.
settings.register_profile(
    "suite",
    max_examples=20,
    derandomize=True,
    database=None,
    suppress_health_check=list(HealthCheck),
)
settings.load_profile("suite")
