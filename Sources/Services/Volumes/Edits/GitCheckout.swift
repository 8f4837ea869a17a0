// `git checkout` removes and creates a directory whose files are all renamed, and the new directory has no marker.

import HostSupport
import SystemIO

enum GitCheckout {
    /// Whether a directory holds only files that git tracks, and more than a placeholder such as `.gitkeep`.
    static func hasMade(_ directory: String) -> Bool {
        guard FileBytes.names(in: directory).contains(where: { !$0.hasPrefix(".") }) else { return false }
        // The repository is looked for above the directory, where the service can't have written its configuration.
        func list(_ options: [String]) -> [UInt8]? {
            let run: ToolRun? = try? ToolRun.run(
                [
                    "git", "--literal-pathspecs", "-c", "core.fsmonitor=false", "-C",
                    FilePath.directory(of: directory), "ls-files",
                ]
                    + options + ["--", directory])
            return run?.hasSucceeded == true ? run?.output : nil
        }
        return list(["--cached"])?.isEmpty == false && list(["--others", "--directory"])?.isEmpty == true
    }
}
