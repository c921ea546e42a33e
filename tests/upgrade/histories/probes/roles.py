"""Probes of the policies of other documents."""

from tests.upgrade.histories.probes.driver import attempt, releases, start


@releases(8)
def probe_role_without_a_verdict():
    _, ann = start(
        """
        class Club(Document, space="clubs"):
            gate = anyone

            @read.policy(shared_with="probes")
            def is_banned(self, who: Principal) -> bool:
                return True

        class Probe(Document, space="probes"):
            is_banned = read.policy_of(Club.is_banned, key="club")
            club: str = field.public("")

            @read.gate
            def enter(self, who: Principal) -> bool:
                return not self.is_banned(who)

            @on.message
            def join(self, ctx: Command, club: str) -> bool:
                banned = self.is_banned(ctx.sender)
                self.club = club
                return banned

            @on.message
            def inquire(self, ctx: Command) -> bool:
                try:
                    return self.is_banned(Principal("bob", "acme"))
                except LookupError:
                    return False
        """,
        name="Probe",
    )
    attempt(ann.send, "join", {"club": "missing"})
    attempt(ann.send, "inquire")
