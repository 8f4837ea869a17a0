import Launcher
import Testing

@Suite struct RunEntryTests {
    @Test(
        "each side gets the other's changes, the host wins a conflict, and a removal never wins over a new entry"
    )
    func actions() {
        let both = RunEntry(host: 1, view: 1)
        let cases: [(last: RunEntry, now: RunEntry, action: RunEntry.Action)] = [
            (both, both, .none), (both, RunEntry(), .none),
            (RunEntry(), RunEntry(host: 1), .show), (both, RunEntry(host: 2, view: 1), .show),
            (both, RunEntry(host: 2, view: 3), .show), (both, RunEntry(host: 2), .show),
            (both, RunEntry(view: 1), .remove), (both, RunEntry(host: 1), .withdraw),
            (RunEntry(), RunEntry(view: 1), .export), (both, RunEntry(host: 1, view: 2), .export),
            (both, RunEntry(view: 2), .export),
            // A mount point has a number of its own.
            (RunEntry(host: 1, view: 9), RunEntry(host: 1, view: 9), .none),
        ]
        for (last, now, action) in cases {
            #expect(now.action(since: last) == action, "\(last), then \(now)")
        }
    }
}
