"""`appliance config tune`."""

from appliance.cli.options import Reason, RunOptions, run_options


@run_options()
def tune(options: RunOptions, reason: Reason = "") -> None:
    """Fit PostgreSQL's settings to the smallest data member.

    Shows each value with its reason. Keeps the values that you have set, and restarts nothing. Fails with exit code 4
    if a data member cannot be measured.
    """
    from appliance.features.tune import cli

    cli.tune(reason, options)
