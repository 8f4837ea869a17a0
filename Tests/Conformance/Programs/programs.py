"""The list. It is fixed: an entry that fails stays in it."""

from daemons_list import DAEMONS
from debian_list import DEBIAN
from reported_list import REPORTED

PROGRAMS = REPORTED + DAEMONS + DEBIAN
assert len({program.name for program in PROGRAMS}) == len(PROGRAMS) == 100, len(PROGRAMS)
