// Detects directories that `git checkout` recreated. Git recreates a directory if all its files are renamed. The new directory
// lacks the extended attribute by which mesh recognizes a volume's directory.

import HostSupport
import SystemIO

enum GitCheckout {
    /// Whether a directory holds only files that git tracks, and more than a placeholder such as `.gitkeep`.
    static func containsOnlyTrackedFiles(_ directory: String) -> Bool {
        guard FileBytes.entryNames(inDirectory: directory).contains(where: { !$0.hasPrefix(".") }) else {
            return false
        }
        // Run git from the parent directory, so that it doesn't use a repository configuration that the service has written in
        // `directory`.
        func runGitListFiles(_ options: [String]) -> [UInt8]? {
            let run: ExternalToolResult? = try? ExternalToolResult.run(
                [
                    "git", "--literal-pathspecs", "-c", "core.fsmonitor=false", "-C",
                    FilePath.directory(of: directory), "ls-files",
                ]
                    + options + ["--", directory])
            return run?.hasSucceeded == true ? run?.output : nil
        }
        return runGitListFiles(["--cached"])?.isEmpty == false
            && runGitListFiles(["--others", "--directory"])?.isEmpty == true
    }
}
