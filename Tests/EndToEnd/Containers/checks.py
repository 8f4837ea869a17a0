"""Runs checks in the scratch directory of world.py, and reports them as Scripts/test expects."""

import os
import shutil
import subprocess
import time
import traceback

from world import Unavailable


def run_checks(name, checks, subject):
    """Passes `subject` to each check, and returns the exit code. After a failure, the logs are saved."""
    passed = failed = 0
    for check in checks:
        begun = time.monotonic()
        try:
            check(subject)
            passed += 1
            print(f"ok {check.__name__} ({time.monotonic() - begun:.0f} s)")
        except Unavailable as reason:
            print(f"SKIPPED: {check.__name__}: {reason}")
        except Exception as error:
            failed += 1
            print(f"FAILED {check.__name__}: {error}\n{''.join(traceback.format_tb(error.__traceback__))}")
    if failed:
        logs = f"{os.environ.get('MESH_TEST_LOGS', '/tmp/mesh-test-logs')}/{os.path.basename(os.getcwd())}"
        subprocess.run("find h[0-9]* /var/log/pods -name '*.log' -exec cp --parents -t logs {} +",
                       shell=True, capture_output=True, check=False)
        print("LOGS:", shutil.copytree("logs", logs))
    print(f"{name}: {passed} passed, {failed} failed")
    return int(failed != 0)
