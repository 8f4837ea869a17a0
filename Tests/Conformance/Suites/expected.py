"""The known differences: which tests fail, and why.

The file has paragraphs: `suite NAME`, then each test's name at the margin, with its own reason indented below it. After
`(sometimes)` at the end of a reason the test may pass, too: it depends on the machine's speed, or on the kind of state.
"""


class Expected:
    def __init__(self, path):
        self.suites = {}
        suite = test = None
        with open(path) as file:
            for line in file:
                text = line.strip()
                if not text or text.startswith("#"):
                    continue
                if line.startswith("suite "):
                    suite = self.suites.setdefault(text[6:], {})
                elif line[0] != " ":
                    test, suite[text] = text, ""
                else:
                    suite[test] = f"{suite[test]} {text}".strip()
        for test in (test for suite in self.suites.values() for test, reason in suite.items() if not reason):
            raise SystemExit(f"error: {path} gives no reason for {test}")

    def compare(self, name, result):
        """What is neither as it should be nor known, a line each."""
        known = self.suites.get(name, {})
        return [f"FAILED: {test}: {said}" for test, said in result.failed.items() if test not in known] + [
            f"PASSES NOW: {test}; take it out of Tests/Conformance/Suites/expected, where it says: {known[test]}"
            for test in result.passed if test in known and not known[test].endswith("(sometimes)")]
