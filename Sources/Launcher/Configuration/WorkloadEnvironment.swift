// The workload's environment. Without an image, it starts as a byte-for-byte copy of the launcher's; with an image, it is based
// on the image's variables. Variables that must differ inside the sandbox are then changed.

import Workloads

package struct WorkloadEnvironment: Equatable, Sendable {
    package private(set) var variables: [OSString]

    package init(_ variables: [OSString]) { self.variables = variables }

    /// Sets and removes the variables that must differ for the workload.
    ///
    /// - Parameter notifySocket: the socket for notifying the service manager, if there is one.
    package mutating func applySandboxOverrides(hasState: Bool, notifySocket: String?) {
        if hasState { set("MESH_STATE_URL", "redis://state.mesh:6379") }
        if let notifySocket { set("NOTIFY_SOCKET", notifySocket) }
        // JOURNAL_STREAM tells programs to use journald's socket directly, which the workload normally can't reach.
        unset("JOURNAL_STREAM")
        // Hide these variables from the program, because they are meant only for mesh's own processes.
        unset(MeshPaths.instanceNumberName)
        unset(InstanceAddressAndDNSInfo.variableName)
        unset(LeaseDeadlineFile.variableName)
        unset(VolumeSyncPolicy.serverExitVariableName)
        unset(ProgramExitNotice.variableName)
        unset([Mount].variableName)
        excludeMeshFromProxies()
    }

    /// Adds `.mesh` to `no_proxy` and `NO_PROXY` if a proxy is set, because the host's proxy can't resolve mesh names. Both
    /// variables are set because most programs read only one.
    private mutating func excludeMeshFromProxies() {
        let proxies = ["http_proxy", "https_proxy", "all_proxy", "ftp_proxy"]
        guard proxies.contains(where: { isSet($0) || isSet($0.uppercased()) }) else { return }
        let spellings = ["no_proxy", "NO_PROXY"]
        let values = spellings.map { value($0) }
        for (index, name) in spellings.enumerated() {
            let old = values[index] ?? values[1 - index] ?? []
            let entries = old.split { $0 == UInt8(ascii: ",") || $0 == UInt8(ascii: " ") }
            guard !entries.contains(where: { $0.elementsEqual("*".utf8) || $0.elementsEqual(".mesh".utf8) })
            else { continue }
            set(name, old + (old.isEmpty ? [] : [UInt8(ascii: ",")]) + ".mesh".utf8)
        }
    }

    private func isSet(_ name: String) -> Bool { value(name)?.isEmpty == false }

    /// Sets `NAME=value`, replacing the name's earlier value.
    package mutating func set(_ variable: OSString) {
        let name = variable.bytes.prefix { $0 != UInt8(ascii: "=") }
        set(String(decoding: name, as: UTF8.self), Array(variable.bytes.dropFirst(name.count + 1)))
    }

    package func value(_ name: String) -> [UInt8]? {
        let start = Array("\(name)=".utf8)
        return variables.first { $0.bytes.starts(with: start) }.map { Array($0.bytes.dropFirst(start.count)) }
    }

    private mutating func set(_ name: String, _ value: String) { set(name, Array(value.utf8)) }

    /// Sets a variable. An existing variable keeps its position in the list.
    private mutating func set(_ name: String, _ value: [UInt8]) {
        let start = Array("\(name)=".utf8)
        let variable = OSString(start + value)
        let index = variables.firstIndex { $0.bytes.starts(with: start) }
        variables.removeAll { $0.bytes.starts(with: start) }
        variables.insert(variable, at: index ?? variables.count)
    }

    private mutating func unset(_ name: String) {
        variables.removeAll { $0.bytes.starts(with: "\(name)=".utf8) }
    }
}
