import Foundation
import Glibc
import ProgramFiles

/// The installed restic, with keys that are cheap to open.
///
/// restic measures the machine when it creates a key, so that every later command spends half a second in scrypt. It has no option
/// for that time. A wrapper pauses restic during the measurement, and the resulting key opens in a tenth of the time.
enum QuickRestic {
    /// The directory of the wrapper, to put before the system's directories in `PATH`. It is empty if restic isn't installed.
    static let directory = Result<String, any Error> {
        let directory = try Scratch.directory("restic")
        guard let restic = Installed.path(of: "restic") else { return directory }
        let script = """
            #!/bin/sh
            case " $* " in *" init "* | *" key add "*)
                (while kill -STOP $$; do sleep 0.1; kill -CONT $$; sleep 0.01; done) </dev/null >/dev/null 2>&1 &
            esac
            exec \(restic) "$@"

            """
        let wrapper = directory + "/restic"
        try script.write(toFile: wrapper, atomically: false, encoding: .utf8)
        chmod(wrapper, 0o755)
        ProgramFiles.awaitExecutable(wrapper)
        return directory
    }
}
