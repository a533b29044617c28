import subprocess
import sys

import pytest

import rafter_transport


def test_every_public_name_is_found_in_its_module() -> None:
    for name in rafter_transport.__all__:
        assert getattr(rafter_transport, name).__name__ == name


def test_another_name_is_an_attribute_error() -> None:
    with pytest.raises(AttributeError, match="has no attribute 'Nonsense'"):
        _ = rafter_transport.Nonsense


@pytest.mark.slow
def test_no_event_loop_is_loaded_before_a_public_name_is_asked_for() -> None:
    program = (
        "import sys, rafter_transport.ring_pair\n"
        "print('asyncio' in sys.modules)\n"
        "rafter_transport.Hello\n"
        "print('asyncio' in sys.modules)\n"
    )
    done = subprocess.run([sys.executable, "-c", program], stdout=subprocess.PIPE, check=True)
    assert done.stdout.split() == [b"False", b"True"]
