"""An archive compresses each file unless a reader would refuse it for shrinking too much."""

import io
import zipfile
import zlib
from random import Random

import pytest

from node.storage.archive import EXPANSION_MAX, add_compressed


@pytest.mark.parametrize("noise", [0, 100, 70_000, 74_000, 76_000, 300_000])
@pytest.mark.parametrize("is_noise_first", [True, False])
def test_file_is_stored_exactly_if_it_would_shrink_beyond_the_limit(noise, is_noise_first):
    parts = [Random(noise).randbytes(noise), bytes(300_000 - noise)]
    content = b"".join(parts if is_noise_first else reversed(parts))
    with zipfile.ZipFile(io.BytesIO(), "w") as archive:
        add_compressed(archive, "file", content)
        is_stored = archive.getinfo("file").compress_type == zipfile.ZIP_STORED
    assert is_stored == (len(content) > EXPANSION_MAX * len(zlib.compress(content)))
