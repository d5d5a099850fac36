# PyInstaller's recipe for the standalone file. See docs/how-to/build-and-release.md.
# Arguments after `--` name scripts that run before the program. Only the tests under Wine pass one.
import platform
import sys
from pathlib import Path

from PyInstaller.utils.hooks import copy_metadata

sys.path.insert(0, SPECPATH)
import contents

FILE_BYTES_MAX = 35_000_000
SYSTEM = {"linux": "linux", "win32": "windows", "darwin": "macos"}[sys.platform]
NAME = f"bitcraps-{SYSTEM}-{platform.machine().lower().replace('amd64', 'x86_64')}"
WINDOWS_LIBRARIES = ("api-ms-win-", "ucrtbase")  # Part of every Windows that Python runs on.

work = Path(workpath)
dependencies = contents.find_dependencies()
# The cache of replays tells builds apart by their source files, which the file does not have.
build_id = work / "build_id.py"
build_id.write_text(f"# {contents.hash_sources()}\n")

# Never set `optimize`: the checks of the ledger are assertions.
analysis = Analysis(
    [str(Path(SPECPATH, "entry.py"))],
    pathex=[str(contents.ROOT)],
    hiddenimports=contents.hidden_imports(dependencies),
    excludes=contents.excluded_modules(dependencies),
    datas=[*contents.data_files(), *copy_metadata("bitcraps"), (str(build_id), "node")],
    runtime_hooks=[str(Path(SPECPATH, "keep_copy.py")), *sys.argv[1:]],
)
binaries = [entry for entry in analysis.binaries if not entry[0].lower().startswith(WINDOWS_LIBRARIES)]
# The program reads only versions. Other metadata names the directory in which the build ran.
datas = [entry for entry in analysis.datas if ".dist-info" not in entry[0] or entry[0].endswith("METADATA")]

licenses = Path(DISTPATH, f"{NAME}-licenses.txt")
licenses.write_text(contents.collect_licenses(dependencies, (entry[1] for entry in binaries)), "utf-8")

executable = EXE(
    PYZ(analysis.pure),
    analysis.scripts,
    binaries,
    [*datas, ("licenses.txt", str(licenses), "DATA")],
    name=NAME,
    console=True,  # Commands print there, and the app asks for a passphrase there.
    strip=SYSTEM == "linux",  # Debugging symbols would add a third to the size.
    upx=False,
    # Only on Windows can an executable file have an icon.
    icon=str(contents.write_icon(work / "icon.ico")) if SYSTEM == "windows" else None,
)
if (size := Path(executable.name).stat().st_size) > FILE_BYTES_MAX:
    sys.exit(f"{executable.name} has {size:,} bytes, but the limit is {FILE_BYTES_MAX:,}")
print(f"{executable.name}: {size / 1e6:.1f} MB")
