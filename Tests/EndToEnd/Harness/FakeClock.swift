// Wall clocks that a test sets while programs run, by libfaketime.

import Foundation
import Glibc
import Testing

struct FakeClock {
    let mesh: Mesh
    private let file: String

    /// The variables that configure libfaketime. A sidecar needs them to share the fake clock; otherwise it has the host's,
    /// whatever its program has.
    static let variables = [
        "LD_PRELOAD", "FAKETIME", "FAKETIME_SHARED", "FAKETIME_DONT_FAKE_MONOTONIC", "DONT_FAKE_MONOTONIC",
        "FAKETIME_TIMESTAMP_FILE", "FAKETIME_NO_CACHE", "FAKETIME_FORCE_MONOTONIC_FIX",
    ].joined(separator: ",")

    /// The command `faketime` with these options, made safe for programs that kill their children.
    ///
    /// All processes below `faketime` share a semaphore, and a process that is killed while holding it would block the others.
    /// Plain offsets need no lock, so the semaphore's count, which is the start of its file, is raised. The files are named
    /// after a process id, and `faketime` fails if a killed predecessor with the same id has left them behind. An ordinary
    /// user can't remove root's files, so the script then runs again in a child, which has another id.
    static func wrapper(_ options: String...) -> [String] {
        let clean = """
            rm -f /dev/shm/sem.faketime_sem_$$ /dev/shm/faketime_shm_$$ 2>/dev/null && exec faketime "$@"
            sh -c "$0" "$0" "$@"; exit
            """
        let unlock = #"printf '\377\377' 1<>/dev/shm/sem.faketime_sem_$PPID && exec "$@""#
        return ["sh", "-c", clean, clean] + options + ["sh", "-c", unlock, "sh"]
    }

    /// A clock that is right.
    init(_ mesh: Mesh, named name: String = "clock") throws {
        self.mesh = mesh
        file = "\(mesh.work)/\(name)"
        try set("+0")
    }

    /// Wraps a command so that it runs with this clock. A Swift program looks for its arguments below its environment, which
    /// libfaketime moves unless `faketime` has prepared it; and its correction of monotonic waits ends them
    /// at once where that clock isn't faked.
    func behind(_ words: [String]) -> [String] {
        FakeClock.wrapper("-m", "--exclude-monotonic", "-f", "+0") + [
            "env", "-u", "FAKETIME",
            "FAKETIME_TIMESTAMP_FILE=\(file)", "FAKETIME_NO_CACHE=1", "FAKETIME_FORCE_MONOTONIC_FIX=0",
            "MESH_ENVIRONMENT=\(FakeClock.variables)",
        ] + words
    }

    /// - Parameter offset: such as `-1d`, to the true time. Never half written.
    func set(_ offset: String) throws {
        // A state's process has its directory as its root, and looks for the file there.
        let data = FileManager.default.enumerator(atPath: mesh.state + "/data")?.allObjects as? [String] ?? []
        let slots = data.filter { $0.split(separator: "/").count == 3 && $0.contains("/slot-") }
        for root in slots.map({ "\(mesh.state)/data/\($0)" }) + [""] {
            let new = try mesh.write(offset + "\n", to: root + file + ".new")
            try #require(rename(new, root + file) == 0)
        }
    }
}
