"""Tests for the backoff of documents that keep exhausting their budget."""

from cluster.shard.scheduling.backoff import DELAY_MS_MAX, RESET_MS, BackedOff, Backoffs

GAME = ("game", "a")


def delays(backoffs, count, now_ms=0.0, who="ann@acme"):
    """Exhaust a budget of one second as often as the backoff allows. Returns the delays and the end of the last one."""
    found = []
    for _ in range(count):
        now_ms += 1_000
        backoffs.record_exhaustion(GAME, who, "alarm", now_ms, 1_000)
        found.append(backoffs.until_ms(GAME, who) - now_ms)
        now_ms += found[-1]
    return found, now_ms


def test_the_delay_doubles_from_the_third_failure_up_to_a_minute():
    assert delays(Backoffs(), 9)[0] == [0, 0, 2_000, 4_000, 8_000, 16_000, 32_000, DELAY_MS_MAX, DELAY_MS_MAX]


def test_only_the_principal_whose_run_failed_waits():
    backoffs = Backoffs()
    delays(backoffs, 5)
    assert backoffs.until_ms(GAME, "bob@acme") < 0
    assert backoffs.until_ms(("game", "b"), "ann@acme") < 0


def test_failures_of_all_principals_count():
    backoffs = Backoffs()
    _, now_ms = delays(backoffs, 2)
    assert delays(backoffs, 1, now_ms, "bob@acme")[0] == [2_000]


def test_a_document_is_listed_until_it_has_stopped_failing():
    backoffs = Backoffs()
    _, now_ms = delays(backoffs, 2)
    assert backoffs.current(now_ms) == []
    _, now_ms = delays(backoffs, 1, now_ms)
    assert backoffs.current(now_ms + RESET_MS) == [BackedOff(GAME, "alarm", 3, 2_000)]
    assert backoffs.current(now_ms + RESET_MS + 1) == []
    assert not backoffs.streaks


def test_occasional_failures_cause_no_delay():
    backoffs = Backoffs()
    assert [delays(backoffs, 1, hour * 3_600_000)[0] for hour in range(4)] == [[0]] * 4


def test_new_code_ends_the_delay():
    backoffs = Backoffs()
    delays(backoffs, 5)
    backoffs.forget("other")
    assert backoffs.until_ms(GAME, "ann@acme") > 0
    backoffs.forget("game")
    assert backoffs.until_ms(GAME, "ann@acme") < 0
