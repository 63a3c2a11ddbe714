"""Adds C extensions to the package if ZKV_COMPILE is set (see `tools/extensions.py`). pyproject.toml has the rest."""

import os
import sys
from pathlib import Path

from setuptools import setup

if os.environ.get("ZKV_COMPILE", "off") not in ("", "off") and "bdist_wheel" in sys.argv:  # not for the metadata alone
    sys.path.insert(0, str(Path(__file__).parent))
    from tools.extensions import ParallelBuild, extensions

    setup(ext_modules=extensions(os.environ["ZKV_COMPILE"]), cmdclass={"build_ext": ParallelBuild})
else:
    setup()
