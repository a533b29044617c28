import pytest

from rafter_kv.data.values.collection import Collection


def test_each_type_must_implement_every_method() -> None:
    bare = Collection()
    for use in (lambda: len(bare), lambda: bare.size_bytes, bare.fork, bare.image_parts):
        with pytest.raises(NotImplementedError):
            use()
