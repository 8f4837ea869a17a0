import Foundation
import Testing
import TypeRecords

/// The compiler generates code that copies and destroys each field of a value, and generates it again for every type that contains the
/// value inline. Large values therefore make the build slow and the executables large.
@Suite("The inline size of types")
struct InlineSizeTests {
    private static let limit = 512

    /// The larger types, each with its own limit in bytes.
    private static let exceptions: [String: Int] = [
        // These state machines and their parts change in place for each request or packet. A box would add checks to that path.
        "NodeLogic.TopicTable": 1200,
        "Placement.HostPlacer": 1200,
        "ReplicatedState.RaftCore": 768,
        "ReplicatedState.RaftStorage": 1200,
        "ReplicatedState.StateGossip.Peer": 640,
        "ReplicatedState.StateLog": 896,
        "ReplicatedState.StateReplica": 4400,
        "ReplicatedState.StateServer": 2000,
        "ReplicatedState.StrongReplica": 4900,
        "SidecarLogic.SidecarCore": 1600,
        "SidecarLogic.SidecarCore.PeerConnectionState": 640,
        "SidecarProtocol.NodeSession": 640,
        // ArgumentParser stores the options of a command inline, and no other type contains a command.
        "MeshCommand.Apply": 640,
        "MeshCommand.Logs": 640,
        "MeshCommand.Run": 768,
        "MeshCommand.Up": 1200,
    ]

    /// The names of the directories in Sources and of their subdirectories, which include the names of all modules of the product.
    private static let directories: Set<String> = {
        let sources = URL(filePath: #filePath).appending(path: "../../../../Sources").standardized.path
        let list = { (path: String) in (try? FileManager.default.contentsOfDirectory(atPath: path)) ?? [] }
        return Set(list(sources).flatMap { [$0] + list(sources + "/" + $0) })
    }()

    /// The size of each struct and enum of the product, by its full name.
    private static let sizes: [String: Int] = {
        func size<Value>(of type: Value.Type) -> Int { MemoryLayout<Value>.size }
        var sizes: [String: Int] = [:]
        for index in 0..<type_record_count() {
            guard let metadata = value_type_metadata(index) else { continue }
            let type = unsafeBitCast(metadata, to: Any.Type.self)
            // The name of a private type has a part such as `(unknown context at $1234)`.
            let parts = String(reflecting: type).split(separator: ".").filter { !$0.hasPrefix("(unknown") }
            // The name of a type in an extension of another module starts with `(extension in Module):`.
            let module = parts[0].trimmingPrefix("(extension in ").prefix { $0 != ")" }
            guard directories.contains(String(module)) else { continue }
            let name = parts.joined(separator: ".")
            sizes[name] = max(sizes[name] ?? 0, _openExistential(type, do: size))
        }
        return sizes
    }()

    @Test("a struct or an enum takes at most 512 bytes, unless it is listed")
    func limited() {
        #expect(Self.sizes.count > 1000 && Self.sizes["Workloads.WorkloadSpec"] != nil)
        for (name, size) in Self.sizes {
            #expect(
                size <= Self.exceptions[name] ?? Self.limit,
                "\(name) takes \(size) bytes; mark its largest fields as @Boxed, or the enum as indirect")
        }
    }

    @Test("each listed type exists, and still needs its exception")
    func exceptionsAreNeeded() {
        for name in Self.exceptions.keys { #expect(Self.sizes[name] ?? 0 > Self.limit, "\(name)") }
    }
}
