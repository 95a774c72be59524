"""Builds blkio-load.c, the benchmarks' client for vhost-user-blk, against Debian 13's libblkio."""

import pathlib
import subprocess

HERE = pathlib.Path(__file__).resolve().parent


def compile_client(directory):
    """Compiles the client into a directory, and returns the start of its command line."""
    rig = subprocess.check_output([HERE / "../rigs/debian13"], text=True).strip()
    libraries = f"{rig}/root/usr/lib/x86_64-linux-gnu"
    subprocess.check_call(["gcc", "-O2", "-o", f"{directory}/blkio-load", HERE / "blkio-load.c", f"{libraries}/libblkio.so.1", "-Wl,--allow-shlib-undefined"])
    return [f"{rig}/root/lib64/ld-linux-x86-64.so.2", "--library-path", libraries, f"{directory}/blkio-load"]
