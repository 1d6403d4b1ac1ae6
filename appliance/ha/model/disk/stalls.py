"""The longest silences of the primary and fsync stalls that a member has seen. No rule reads them."""

from appliance.frozen import frozen

KEPT_DAYS = 7


@frozen
class Stalls:
    """Durations from the last KEPT_DAYS, the longest first. Only what has ended is listed."""

    silences_s: tuple[float, ...] = ()
    """between two signs of life of a primary that kept running"""
    fsyncs_s: tuple[float, ...] = ()
