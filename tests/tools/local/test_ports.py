"""Tests for choosing local ports, and for noticing that another program has taken one."""

from types import SimpleNamespace

import psutil
import pytest

from cluster.tools.local import ports


def test_nodes_get_ports_in_steps_from_the_preferred_one(monkeypatch):
    monkeypatch.setattr(ports, "is_free", lambda *_: True)
    assert ports.choose_ports(2, 2, 7000) == [(7000, 7001), (7010, 7011)]


@pytest.mark.parametrize(
    ("address", "status", "pid", "is_lost"),
    [
        (("127.0.0.1", 7000), psutil.CONN_LISTEN, 1, False),
        (("127.0.0.1", 7000), psutil.CONN_LISTEN, 2, True),
        (("0.0.0.0", 7000), psutil.CONN_LISTEN, None, True),
        (("127.0.0.1", 7001), psutil.CONN_LISTEN, 2, False),
        (("127.0.0.1", 7000), psutil.CONN_TIME_WAIT, None, False),
    ],
)
def test_a_port_is_lost_if_another_process_listens_on_it(monkeypatch, address, status, pid, is_lost):
    monkeypatch.setattr(psutil, "net_connections", lambda kind: [SimpleNamespace(laddr=address, status=status, pid=pid)])
    assert ports.is_lost(7000, 1) is is_lost


def test_a_port_is_not_lost_if_the_listeners_are_unknown(monkeypatch):
    def deny(kind):
        raise psutil.AccessDenied

    monkeypatch.setattr(psutil, "net_connections", deny)
    assert not ports.is_lost(7000, 1)
