"""Tests that `moot chaos drill` rejects invalid arguments and journals that violate a guarantee."""

import pytest

from chaos.live.drill.writers import Acknowledged, DrillFailed, check_journal
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called

ACKNOWLEDGED = [Acknowledged(number, epoch=1, at_s=number) for number in (1, 2, 3)]


@pytest.mark.parametrize(("numbers", "epoch", "lost"), [([1, 2, 3, 4], 1, 0), ([1, 2, 4], 2, 1)])
def test_a_journal_may_lack_announced_commands_in_a_higher_epoch(numbers, epoch, lost):
    assert check_journal("a", ACKNOWLEDGED, numbers, epoch, safe_s=2) == lost


@pytest.mark.parametrize(
    ("numbers", "epoch", "message"), [([1], 2, "not announced"), ([1, 2], 1, "has not increased"), ([1, 2, 3, 3], 1, "twice")]
)
def test_a_journal_that_violates_a_guarantee_fails_the_drill(numbers, epoch, message):
    with pytest.raises(DrillFailed, match=message):
        check_journal("a", ACKNOWLEDGED, numbers, epoch, safe_s=2)


@pytest.mark.parametrize(("arguments", "message"), [(["flood"], "choose from halt"), (["--manual", "--json"], "omit one")])
def test_a_wrong_command_line_starts_nothing(tmp_path, arguments, message):
    done = called("chaos", "drill", *arguments, cwd=tmp_path)
    assert done.code == Exit.USAGE
    assert message in done.out + done.err
