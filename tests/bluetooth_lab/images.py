"""Builds a kernel and an initramfs with bluetoothd from the packages of a Debian release.

The packages come from the default mirror of `mmdebstrap`. They are only unpacked, not installed.
"""

import hashlib
import lzma
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).parent
DIRECTORY = HERE.parent.parent / "runs" / "bluetooth-lab"
PROGRAMS = {
    "qemu-system-x86_64": "qemu-system-x86", "mmdebstrap": "mmdebstrap", "modprobe": "kmod",
    "cpio": "cpio", "dbus-daemon": "dbus-daemon", "unshare": "util-linux",
}  # fmt: skip
"""The programs that build and run the images, each with its Debian package."""
GUEST_PACKAGES = "busybox,socat,bluez,linux-image-amd64"
GUEST_PROGRAMS = ("busybox", "socat", "btattach", "bluetoothd")
MODULES = (
    "virtio_pci", "virtio_console", "hci_uart",
    # The kernel and bluetoothd need these even if they never pair.
    "algif_hash", "algif_skcipher", "cmac", "ecb", "aes_generic", "ctr", "sha512_generic", "drbg",
)  # fmt: skip
LOADER = "lib/x86_64-linux-gnu/ld-linux-x86-64.so.2"


@dataclass(frozen=True)
class Image:
    """The system of a virtual machine: a Debian release, and the version of BlueZ in it."""

    suite: str
    bluez: str

    @property
    def directory(self) -> Path:
        return DIRECTORY / self.suite

    @property
    def kernel(self) -> Path:
        return self.directory / "vmlinuz"

    @property
    def initramfs(self) -> Path:
        return self.directory / "initramfs.cpio"

    @property
    def snapshot(self) -> Path:
        """The memory of a machine that has booted. The name changes with the code that makes it."""
        sources = b"".join((HERE / n).read_bytes() for n in ("images.py", "init.sh", "machine.py"))
        return self.directory / f"snapshot-{hashlib.sha256(sources).hexdigest()[:8]}"


IMAGES = (Image("bookworm", "5.66"), Image("trixie", "5.82"))


def _run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def _unpack(image: Image) -> Path:
    """Download and unpack the packages, unless that has been done. Return their directory."""
    root, partial = image.directory / "packages", image.directory / "packages.partial"
    if not root.exists():
        shutil.rmtree(partial, ignore_errors=True)
        image.directory.mkdir(parents=True, exist_ok=True)
        _run("mmdebstrap", "--variant=extract", f"--include={GUEST_PACKAGES}", image.suite, partial)
        if not (partial / "lib").exists():
            (partial / "lib").symlink_to("usr/lib")
        partial.rename(root)
    return root


def _copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)


def _copy_programs(root: Path, tree: Path) -> None:
    for name in GUEST_PROGRAMS:
        directories = ("bin", "usr/bin", "usr/libexec/bluetooth")
        program = next(Path(d, name) for d in directories if (root / d / name).exists())
        _copy(root / program, tree / "bin" / name)
        libraries = _run("chroot", root, LOADER, "--list", program)
        for library in re.findall(r"=> /(\S+)", libraries):
            _copy(root / library, tree / library)
    _copy(root / LOADER, tree / "lib64" / Path(LOADER).name)


def _copy_modules(root: Path, version: str, tree: Path) -> None:
    """Copy the modules under names that sort in the order in which they must be loaded."""
    _run("depmod", "--basedir", root, version)
    options = ("--dirname", root, "--set-version", version, "--show-depends", "--all")
    files = re.findall(r"^insmod (\S+)", _run("modprobe", *options, *MODULES), re.MULTILINE)
    for order, file in enumerate(map(Path, dict.fromkeys(files))):
        content = lzma.decompress(file.read_bytes()) if file.suffix == ".xz" else file.read_bytes()
        (tree / "modules" / f"{order:03}.ko").write_bytes(content)


def build(image: Image) -> str:
    """Write the kernel and the initramfs, and return the kernel's version. Needs root."""
    root, tree = _unpack(image), image.directory / "tree"
    shutil.rmtree(tree, ignore_errors=True)
    for name in ("dev", "proc", "sys", "run/dbus", "var/lib/bluetooth", "modules"):
        (tree / name).mkdir(parents=True)
    (tree / "var/run").symlink_to("../run")
    shutil.copytree(root / "etc/bluetooth", tree / "etc/bluetooth")
    _copy(HERE / "init.sh", tree / "init")
    (tree / "init").chmod(0o755)
    _copy_programs(root, tree)
    (version,) = (path.name for path in (root / "lib/modules").iterdir())
    _copy_modules(root, version, tree)
    found = _run("chroot", tree, "bin/bluetoothd", "--version").strip()
    assert found == image.bluez, f"Debian {image.suite} has BlueZ {found}, not {image.bluez}"
    _copy(root / "boot" / f"vmlinuz-{version}", image.kernel)
    names = "\n".join(str(path.relative_to(tree)) for path in sorted(tree.rglob("*")))
    with image.initramfs.open("wb") as archive:
        command = ("cpio", "--quiet", "--create", "--format=newc")
        subprocess.run(command, cwd=tree, input=names.encode(), stdout=archive, check=True)
    return version
