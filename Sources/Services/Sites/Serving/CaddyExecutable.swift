// The installed Caddy executable, used to query its version and to validate configs.

import AgentLogic
import HostSupport
import Primitives
import SystemIO
import Workloads

struct CaddyExecutable {
    let path: String
    /// The executable's path, size and modification time, which change with each package upgrade.
    let build: String
    /// Whether this Caddy can keep WebSockets open across a reload, which requires version 2.7 or later.
    let keepsStreams: Bool

    /// - Parameter former: the previously detected program. If the executable is unchanged, its version isn't queried again.
    init?(after former: CaddyExecutable?) {
        guard let path = SiteExternalProgram.caddy.path else { return nil }
        self.path = path
        build = FileStatus(path).map { "\(path) \($0.size) \($0.modified)" } ?? ""
        if let former, former.build == build {
            keepsStreams = former.keepsStreams
            return
        }
        let version = String(
            decoding: (try? ExternalToolResult.run([path, "version"]).output) ?? [], as: UTF8.self)
        let numbers: [Int] = version.split { !$0.isNumber }.prefix(2).compactMap { Int($0) }
        keepsStreams = !numbers.lexicographicallyPrecedes([2, 7])
    }

    /// Runs `caddy validate` on the config for `plan`. Returns the error message, or nil if the config is valid.
    func validationError(of plan: SiteServingPlan, _ paths: MeshPaths) -> String? {
        do {
            let scratch = try ScratchDirectory(paths)
            let configuration = CaddyConfiguration(
                plan: plan, certificates: [], thumbprint: nil, keepsStreams: keepsStreams)
            let file: String = try scratch.write(configuration.makeConfigJSON().description, to: "caddy.json")
            let places: [String] = ["HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"].map {
                "\($0)=\(scratch.path)"
            }
            let run = try ExternalToolResult.run(["env"] + places + [path, "validate", "--config", file])
            withExtendedLifetime(scratch) {}
            return run.hasSucceeded ? nil : CaddyExecutable.rootCause(in: run.errorOutput)
        } catch { return CommandError(error).what }
    }

    /// Extracts the root cause from a Caddy error message, which lists each enclosing module first and the cause last.
    static func rootCause(in message: String) -> String {
        let line: Substring = message.split(separator: "\n").last ?? "it exited without a message"
        return String(line.split(separator: ": ").suffix(3).joined(separator: ": ").suffix(300))
    }
}
