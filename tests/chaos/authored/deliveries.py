"""Chaos tests of the whole network in `lockers`, which every runner shares."""

from datetime import timedelta

from cluster.chaos import Chaos, Run, World, WorldActor, answers, eventually, invariant, rule, settled
from tests.chaos.authored.lockers import Bank, Parcel, Status, Use

BANKS = ("b1", "b2")
KEYS = [f"p{number}" for number in range(12)]


class Deliveries(Chaos[World]):
    given = tuple((Bank, key, {}) for key in BANKS)
    lasts = timedelta(days=10)
    guarded = True

    @rule
    async def announce(self, me: WorldActor) -> None:
        parcel = me.at(Parcel, me.random.choice(KEYS))
        await parcel.create(bank=me.random.choice(BANKS), overdue=me.random.random() < 0.7, guarded=self.guarded)

    @rule
    async def carry(self, me: WorldActor) -> None:
        bank = me.at(Bank, me.random.choice(BANKS))
        for each in (await bank.read())["compartments"].values():
            if each["use"] == "reserved":
                await bank.drop_off(parcel=each["parcel"])
            elif each["use"] == "recalled" and me.random.random() < 0.2:
                await bank.take_back(parcel=each["parcel"])

    @answers("mailer@service")
    def mail(self, request) -> bool:
        return True

    @invariant
    def a_reservation_implies_its_parcel(self, world: World) -> None:
        for key, bank in world.all(Bank).items():
            for each in bank.compartments:
                assert world.all(Parcel)[each.parcel].bank == key

    @settled
    def parcels_and_banks_agree(self, world: World) -> None:
        uses = {Status.ANNOUNCED: Use.RESERVED, Status.STORED: Use.STORED, Status.OVERDUE: Use.RECALLED}
        for key, parcel in world.all(Parcel).items():
            held = world.all(Bank)[parcel.bank].compartments.get(key)
            assert (held and held.use) == uses.get(parcel.status), f"{key} is {parcel.status.value}"

    @settled
    def links_are_current(self, world: World) -> None:
        for parcel in world.all(Parcel):
            assert parcel.occupied.value == len(world.all(Bank)[parcel.bank].compartments)

    @eventually
    def each_creation_made_one_parcel(self, world: World, run: Run) -> None:
        created = [call.document.key for call in run.calls("create") if call.applied]
        assert sorted(created) == [key for key, _ in world.all(Parcel).items()]


class RacyDeliveries(Deliveries):
    """A test that fails `parcels_and_banks_agree` if the bank's reply overtakes its message."""

    guarded = False
