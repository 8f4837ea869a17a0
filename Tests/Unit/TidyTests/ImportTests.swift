import Testing

/// The allowed imports: mains → shells → SidecarProtocol and ReplicatedState, which don't know each other →
/// Primitives. CSodium and CCrypto are for Crypto/ alone.
@Suite("Imports")
struct ImportTests {
    static let nio: Set<String> = [
        "NIOCore", "NIOPosix", "NIOHTTP1", "NIOConcurrencyHelpers", "Logging",
    ]
    static let system: Set<String> = ["Glibc", "Synchronization", "CLinuxShims", "Primitives", "SystemIO"]
    static let messages: Set<String> = ["Primitives", "Identity", "Workloads", "SidecarProtocol"]
    static let protocols = system.union(messages)
    static let support = protocols.union(["Applications", "HostSupport", "Orders"])
    static let client = support.union(["AgentLogic", "ConfigFiles", "HostClient", "Placement"])
    static let services = client.union(["Images", "Sites", "Volumes"])
    /// The directories of the pure core.
    static let core = [
        "Sources/Base/Primitives/", "Sources/Discovery/Overlay/", "Sources/SidecarProtocol/",
        "Sources/State/ReplicatedState/",
        "Sources/Projects/Applications/", "Sources/Scheduling/Placement/", "Sources/Discovery/Rendezvous/",
        "Sources/Base/Identity/",
        "Sources/Base/Workloads/", "Sources/Connections/SidecarLogic/", "Sources/Discovery/NodeLogic/",
        "Sources/Services/AgentLogic/", "Sources/Services/VolumeServerLogic/",
        "Sources/Projects/Planning/", "Sources/Scheduling/Orders/",
    ]

    /// The modules that each directory may import; a longer prefix stands before the shorter one that contains it.
    static let rules: [(prefix: String, allowed: Set<String>)] = [
        ("Sources/Base/Primitives/", []),
        ("Sources/Discovery/Overlay/", ["Primitives"]),
        ("Sources/Discovery/Rendezvous/", ["Primitives"]),
        ("Sources/Base/Identity/Crypto/", ["Primitives", "CSodium", "CCrypto"]),
        ("Sources/Base/Identity/", ["Primitives"]),
        ("Sources/Base/Workloads/", ["Primitives", "Identity"]),
        ("Sources/SidecarProtocol/", messages.union(["Overlay"])),
        ("Sources/Connections/SidecarLogic/", messages),
        ("Sources/Discovery/NodeLogic/", messages.union(["Overlay"])),
        ("Sources/State/ReplicatedState/", ["Primitives"]),
        ("Sources/Base/SystemIO/", ["Glibc", "CLinuxShims", "Primitives"]),
        ("Sources/Connections/Transport/", nio.union(protocols)),
        ("Sources/State/StateFiles/", system.union(["ReplicatedState"])),
        (
            "Sources/Sidecar/",
            nio.union(protocols).union([
                "ReplicatedState", "SidecarLogic", "StateFiles", "Transport", "CSlirp", "CLua", "CNIOLLHTTP",
                "NIOEmbedded", "NIOHPACK", "NIOHTTP2",
            ])
        ),
        ("Sources/Discovery/Node/", nio.union(protocols).union(["NodeLogic", "Rendezvous", "Transport"])),
        ("Sources/Launcher/", protocols.union(["CNetlink", "VolumeServerLogic"])),
        ("Sources/Scheduling/Orders/", ["Primitives", "Identity", "Workloads"]),
        ("Sources/Projects/Applications/", messages.union(["Orders"])),
        ("Sources/Scheduling/Placement/", ["Primitives", "Identity", "Workloads", "Orders"]),
        ("Sources/Services/AgentLogic/", messages.union(["Orders", "Placement"])),
        (
            "Sources/Projects/Planning/",
            messages.union(["AgentLogic", "Applications", "Orders", "Placement"])
        ),
        ("Sources/Scheduling/Runner/", protocols.union(["Orders", "Placement"])),
        ("Sources/Host/HostSupport/", protocols),
        ("Sources/Host/ConfigFiles/", support.union(["Yams"])),
        ("Sources/Host/HostClient/", client),
        ("Sources/Services/Images/", client),
        ("Sources/Services/Sites/", client.subtracting(["Applications"])),
        ("Sources/Services/Inspection/", client),
        ("Sources/Services/Volumes/", client.union(["Images", "VolumeServerLogic"])),
        ("Sources/Services/VolumeServerLogic/", ["Primitives", "Workloads"]),
        (
            "Sources/Services/VolumeServer/",
            system.union(["CVolumeServer", "HostSupport", "VolumeServerLogic", "Workloads"])
        ),
        ("Sources/Services/DockerAPI/", services.union(["Inspection"])),
        ("Sources/Services/StatusPage/", services.union(["Inspection"])),
        ("Sources/Services/Agent/", services.union(["Inspection"])),
        ("Sources/Projects/Deployments/", services.union(["Planning", "Yams"])),
        (
            "Sources/MeshCommand/",
            services.union([
                "Agent", "Deployments", "Inspection", "Planning", "ReplicatedState", "SidecarLogic",
                "StateFiles", "DockerAPI", "StatusPage", "VolumeServer", "ArgumentParser",
            ])
        ),
        ("Sources/Executables/mesh-launch/", ["Launcher"]),
        ("Sources/Executables/mesh-sidecar/", ["Sidecar"]),
        ("Sources/Executables/mesh-node/", ["Node"]),
        ("Sources/Executables/mesh-runner/", ["Runner"]),
        ("Sources/Executables/mesh/", ["MeshCommand"]),
        (
            "Tests/Simulation/Simulator/",
            messages.union([
                "AgentLogic", "Histories", "NodeLogic", "Orders", "Overlay", "Placement", "ReplicatedState",
                "SidecarLogic",
            ])
        ),
    ]

    @Test("every directory imports only what the design gives it")
    func importsFollowTheDesign() {
        for file in SourceTree.swift {
            guard let rule = ImportTests.rules.first(where: { file.path.hasPrefix($0.prefix) }) else {
                #expect(!file.path.hasPrefix("Sources/"), "\(file.path): no rule says what it may import")
                continue
            }
            for (module, line) in file.code.imports {
                #expect(
                    rule.allowed.contains(module),
                    "\(file.path):\(line): \(rule.prefix) must not import \(module)")
            }
        }
    }

    @Test(
        "the core names no clock, randomness, thread or platform",
        arguments: [
            "Foundation", "NIO", "Glibc", "Dispatch", "Task", "Thread", "ContinuousClock", "SuspendingClock",
            "SystemRandomNumberGenerator", "random", "randomElement", "shuffled", "shuffle", "async", "await",
            "print", "arc4random", "getrandom", "clock_gettime",
        ])
    func coreIsPure(word: String) {
        for file in SourceTree.sources
        where ImportTests.core.contains(where: { file.path.hasPrefix($0) }) {
            let lines = file.code.lines(holding: word)
            #expect(lines.isEmpty, "\(file.path):\(lines.first ?? 0): `\(word)` in the pure core")
        }
    }

    @Test("nothing is public, and nothing is built with unchecked arithmetic")
    func accessStaysInThePackage() {
        // Generic code becomes a module's own, and as quick, only where it is public.
        let generic = ["Sources/Base/Primitives/Boxed.swift", "Sources/Base/Primitives/TimerQueue.swift"]
        for file in SourceTree.sources where !generic.contains(file.path) {
            let lines = file.code.lines(holding: "public")
            #expect(lines.isEmpty, "\(file.path):\(lines.first ?? 0): use `package` instead of `public`")
        }
        #expect(SourceTree.text(of: "Package.swift")?.contains("Ounchecked") == false)
    }

    @Test("no library of the command prints")
    func librariesAreSilent() {
        // These files are the mains of child processes, which own their streams.
        let mains = [
            "AlertDelivery", "BackupRestoreTrial", "BlobServer", "CDIDeviceCatalog", "HostUpgradeExecutor",
            "RelayLoop",
            "SnapshotWorker", "StateRelay",
        ]
        for file in SourceTree.sources
        where file.moduleParts[0] != "MeshCommand"
            && !mains.contains(where: { file.parts.last == $0 + ".swift" })
        {
            for call in ["StandardOutput.write", "StandardError.write"] where file.text.contains(call) {
                Issue.record("\(file.path): return a CommandOutput or use Notices, in place of \(call)")
            }
        }
    }

    @Test("a main is at most 15 lines")
    func mainsAreShort() {
        let mains = SourceTree.sources.filter { $0.parts.last == "main.swift" }
        #expect(mains.count == 5)
        for file in mains {
            #expect(file.lineCount <= 15, "\(file.path) has \(file.lineCount) lines")
        }
    }
}
