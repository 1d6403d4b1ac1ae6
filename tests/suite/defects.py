"""The product survives an exception in a rule. A test must fail on it, unless that survival is its subject."""

from unittest.mock import patch

from appliance.cluster.defects import Defect

_CREATE = Defect.__init__


def _raise(_defect, _where, error):
    raise error


def raised():
    return patch.object(Defect, "__init__", _raise)


def survived():
    return patch.object(Defect, "__init__", _CREATE)
