from appliance.cluster.access.values import MemberKey, RevokedKey
from appliance.frozen import replace
from appliance.node.diagnostics.access_checks import _known_role_passwords
from appliance.postgres.config.credentials import Credentials


def changed(old, **fields):
    return Credentials.from_json(replace(old, **fields).stamped_after(old).to_json())


def test_each_password_is_reported_until_it_has_changed_after_the_host_left():
    first = changed(Credentials.generate(application=True), roles={"shop": "a", "two words": "b"})
    left = [RevokedKey("n2", MemberKey("", ""), first.stamped().rotated_at, host_left=True, had_passwords=True)]

    def remedies(credentials, hosts=left):
        return [remedy.split("`")[1].split(maxsplit=3)[3] for _, _, remedy in _known_role_passwords(credentials, hosts)]

    own = changed(first, replication="new", rewind="new")
    assert remedies(own) == ["--application", "--user shop", "--user 'two words'"]
    some = changed(own, roles={"shop": "c", "two words": "b", "later": "d"})
    assert remedies(some) == ["--application", "--user 'two words'"]
    assert remedies(changed(some, application="e", roles={"shop": "c"})) == []
    assert remedies(own, [replace(left[0], had_passwords=False)]) == []
