"""`appliance activity terminate` says which member's sessions it selects."""


def test_the_help_says_that_a_standby_needs_its_own_run(appliance):
    text = " ".join(appliance("activity", "terminate", "--help").out.split())
    assert "Only the primary's sessions are selected; for those on a standby, repeat the command with --member" in text
