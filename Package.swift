// swift-tools-version: 6.3
import PackageDescription

/// Settings of every target of our own: warnings are errors, language mode 6.
let common: [SwiftSetting] = [
    .treatAllWarnings(as: .error),
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("MemberImportVisibility"),
]

/// A debug build that is made once (`Scripts/build-tests`) takes a third less time by whole modules. One that is changed again and
/// again is quicker file by file.
let isMadeOnce = Context.environment["MESH_BUILD_ONCE"] == "1"
let house: [SwiftSetting] =
    common
    + (isMadeOnce
        ? [.unsafeFlags(["-whole-module-optimization", "-num-threads", "2"], .when(configuration: .debug))]
        : [])

/// What simulated worlds spend their time in, thousands of them in each `make test`: optimized there, too.
let optimized: [SwiftSetting] = [
    .unsafeFlags(["-O", "-assert-config", "Debug"], .when(configuration: .debug))
]
let simulated: [SwiftSetting] = house + optimized

/// The same for modules that most changes touch, which an incremental build leaves unoptimized.
let optimizedOnce: [SwiftSetting] = isMadeOnce ? optimized : []

/// Optimization takes seven eighths of a module's compilation, most of it to specialize the standard library's collections. No byte
/// of a connection passes these modules, so they are optimized for size. Without optimization `mesh logs` takes several times as long.
let small: [SwiftSetting] = house + [.unsafeFlags(["-Osize"], .when(configuration: .release))]

/// For what runs beside each workload. One call into the standard library's string processing links all of its regular
/// expressions, whose tables every process then relocates. `Primitives/Search.swift` has the searches.
let lean: [SwiftSetting] = [
    .unsafeFlags(["-Xfrontend", "-disable-implicit-string-processing-module-import"])
]

#if arch(arm64)
    let multiarch = "aarch64-linux-gnu"
#else
    let multiarch = "x86_64-linux-gnu"
#endif

/// LD_LIBRARY_PATH is meant for the program that is launched, and may hold another libsodium. The loader searches an RPATH
/// before that variable, and a RUNPATH after it.
let systemLibraries: [LinkerSetting] = [
    .unsafeFlags([
        "-Xlinker", "--disable-new-dtags", "-Xlinker", "-rpath", "-Xlinker",
        "/usr/lib/\(multiarch):/usr/lib64:/usr/lib",
    ])
]

let nio: [Target.Dependency] = [
    .product(name: "NIOCore", package: "swift-nio"),
    .product(name: "NIOPosix", package: "swift-nio"),
]

let package = Package(
    name: "mesh",
    products: [
        .executable(name: "mesh-launch", targets: ["mesh-launch"]),
        .executable(name: "mesh-sidecar", targets: ["mesh-sidecar"]),
        .executable(name: "mesh-node", targets: ["mesh-node"]),
        .executable(name: "mesh-runner", targets: ["mesh-runner"]),
        .executable(name: "mesh", targets: ["mesh"]),
    ],
    dependencies: [
        .package(url: "https://github.com/apple/swift-nio", exact: "2.101.2"),
        .package(url: "https://github.com/apple/swift-log", exact: "1.16.2"),
        .package(url: "https://github.com/apple/swift-argument-parser", exact: "1.8.2"),
        .package(url: "https://github.com/jpsim/Yams", exact: "6.2.2"),
    ],
    targets: [
        // C: system libraries by module map, and our own shims.
        .systemLibrary(name: "CSodium"),
        .systemLibrary(name: "CSlirp"),
        .systemLibrary(name: "CNetlink", pkgConfig: "libnl-route-3.0"),
        .target(name: "CCrypto"),
        .target(name: "CLinuxShims"),
        // Lua for scripts of the state, loaded when the first one comes.
        .target(name: "CLua", linkerSettings: [.linkedLibrary("dl")]),

        // The pure core, protocols as state machines without I/O, in two halves that don't know each other.
        .target(name: "Primitives", swiftSettings: simulated + lean),
        // How nodes of a large domain hear of news through few neighbours.
        .target(name: "Overlay", dependencies: ["Primitives"], swiftSettings: simulated + lean),
        .target(
            name: "SidecarProtocol", dependencies: ["Identity", "Workloads", "Overlay", "Primitives"],
            swiftSettings: house + optimizedOnce + lean),
        .target(
            name: "Identity", dependencies: ["CCrypto", "CSodium", "Primitives"],
            swiftSettings: house + optimizedOnce + lean),
        .target(
            name: "Workloads", dependencies: ["Identity", "Primitives"],
            swiftSettings: house + optimizedOnce + lean),
        .target(
            name: "SidecarLogic", dependencies: ["Identity", "Primitives", "SidecarProtocol", "Workloads"],
            swiftSettings: house + optimizedOnce + lean),
        .target(
            name: "NodeLogic",
            dependencies: ["Identity", "Overlay", "Primitives", "SidecarProtocol", "Workloads"],
            swiftSettings: house + optimizedOnce + lean),
        .target(name: "ReplicatedState", dependencies: ["Primitives"], swiftSettings: simulated + lean),

        // Finds hosts by BitTorrent's hash table. Pure.
        .target(name: "Rendezvous", dependencies: ["Primitives"], swiftSettings: simulated + lean),

        // Which host of a domain runs what.
        .target(
            name: "Placement", dependencies: ["Identity", "Workloads", "Primitives", "SidecarProtocol"],
            swiftSettings: small + optimizedOnce + lean),

        // Files, clocks and processes, for all shells.
        .target(
            name: "SystemIO", dependencies: ["Primitives", "SidecarProtocol", "CLinuxShims"],
            swiftSettings: house + lean),

        // The I/O shells.
        .target(
            name: "Transport",
            dependencies: [
                "Identity", "Workloads", "Primitives", "SidecarProtocol", "SystemIO", "CLinuxShims",
                .product(name: "Logging", package: "swift-log"),
                .product(name: "NIOHTTP1", package: "swift-nio"),
            ] + nio, swiftSettings: house + lean),
        .target(
            name: "Sidecar",
            dependencies: [
                "Identity", "SidecarLogic", "Workloads", "Primitives", "ReplicatedState", "SidecarProtocol",
                "StateFiles", "SystemIO", "Transport",
                "CSlirp",
                "CLua", "CLinuxShims",
                .product(name: "Logging", package: "swift-log"),
            ] + nio, swiftSettings: house + lean),
        .target(
            name: "Node",
            dependencies: [
                "Identity", "NodeLogic", "Workloads", "Primitives", "SidecarProtocol", "SystemIO",
                "Transport", "Rendezvous", "CLinuxShims",
                .product(name: "Logging", package: "swift-log"),
            ] + nio, swiftSettings: small + lean),
        // A state's folder on a disk, for the sidecar and for `mesh state`.
        .target(name: "StateFiles", dependencies: ["ReplicatedState"], swiftSettings: small + lean),
        .target(
            name: "Launcher",
            dependencies: [
                "Identity", "Workloads", "Primitives", "SidecarProtocol", "SystemIO", "CNetlink",
                "CLinuxShims",
            ],
            swiftSettings: small + lean),
        // Readers of other tools' files, for `mesh apply`. Pure.
        .target(
            name: "Applications", dependencies: ["Identity", "Workloads", "Primitives", "SidecarProtocol"],
            swiftSettings: small),
        // Starts and keeps a host's workloads.
        .target(
            name: "Runner",
            dependencies: [
                "Identity", "Workloads", "Placement", "Primitives", "SidecarProtocol", "SystemIO",
                "CLinuxShims",
            ],
            swiftSettings: small + lean),
        .target(
            name: "HostSupport",
            dependencies: ["Applications", "CLinuxShims", "Identity", "Primitives", "SystemIO", "Workloads"],
            swiftSettings: small),
        .target(
            name: "ConfigFiles",
            dependencies: [
                "HostSupport", "Identity", "Primitives", "SidecarProtocol", "Workloads",
                .product(name: "Yams", package: "Yams"),
            ], swiftSettings: small),
        .target(
            name: "HostClient",
            dependencies: [
                "Applications", "CLinuxShims", "ConfigFiles", "HostSupport", "Identity", "Placement",
                "Primitives", "SidecarProtocol", "SystemIO", "Workloads",
            ], swiftSettings: small),
        .target(
            name: "Images",
            dependencies: [
                "CLinuxShims", "HostClient", "HostSupport", "Identity", "Placement", "Primitives", "SystemIO",
                "Workloads",
            ], swiftSettings: small),
        .target(
            name: "Sites",
            dependencies: [
                "Applications", "CLinuxShims", "HostClient", "HostSupport", "Identity", "Placement",
                "Primitives", "SystemIO", "Workloads",
            ], swiftSettings: small),
        .target(
            name: "Volumes",
            dependencies: [
                "Applications", "CLinuxShims", "ConfigFiles", "HostClient", "HostSupport", "Identity",
                "Images", "Placement", "Primitives", "SystemIO", "Workloads",
            ], swiftSettings: small),
        .target(
            name: "Inspection",
            dependencies: [
                "CLinuxShims", "HostClient", "HostSupport", "Identity", "Placement", "Primitives",
                "SidecarProtocol", "SystemIO", "Workloads",
            ], swiftSettings: small),
        .target(
            name: "Agent",
            dependencies: [
                "CLinuxShims", "ConfigFiles", "HostClient", "HostSupport", "Identity", "Images", "Inspection",
                "Placement", "Primitives", "SidecarProtocol", "Sites", "SystemIO", "Volumes", "Workloads",
            ], swiftSettings: small),
        .target(
            name: "Deployments",
            dependencies: [
                "Applications", "CLinuxShims", "ConfigFiles", "HostClient", "HostSupport", "Identity",
                "Images", "Placement", "Primitives", "SidecarProtocol", "Sites", "SystemIO", "Volumes",
                "Workloads", .product(name: "Yams", package: "Yams"),
            ], swiftSettings: small),
        .target(
            name: "MeshCommand",
            dependencies: [
                "Agent", "ConfigFiles", "Deployments", "HostClient", "HostSupport", "Identity", "Images",
                "Inspection", "SidecarLogic", "Sites", "Volumes", "Workloads", "Applications", "Placement",
                "Primitives", "ReplicatedState", "SidecarProtocol", "StateFiles",
                "SystemIO", "CLinuxShims",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ], swiftSettings: small),

        // The executables: mains of a few lines.
        .executableTarget(
            name: "mesh-launch", dependencies: ["Launcher"], swiftSettings: house,
            linkerSettings: systemLibraries),
        .executableTarget(
            name: "mesh-sidecar", dependencies: ["Sidecar"], swiftSettings: house,
            linkerSettings: systemLibraries),
        .executableTarget(
            name: "mesh-node", dependencies: ["Node"], swiftSettings: house, linkerSettings: systemLibraries),
        .executableTarget(
            name: "mesh-runner", dependencies: ["Runner"], swiftSettings: house,
            linkerSettings: systemLibraries),
        .executableTarget(
            name: "mesh", dependencies: ["MeshCommand"], swiftSettings: house, linkerSettings: systemLibraries
        ),

        // Tests mirror the sources.
        // The simulator: another shell over the core, on virtual time.
        .target(
            name: "Simulator",
            dependencies: [
                "Identity", "NodeLogic", "SidecarLogic", "Workloads", "Overlay", "Placement", "Primitives",
                "ReplicatedState", "SidecarProtocol",
            ],
            path: "Tests/Simulation/Simulator",
            swiftSettings: simulated),
        .testTarget(
            name: "SimulationTests",
            dependencies: [
                "Identity", "SidecarLogic", "Workloads", "Primitives", "ReplicatedState", "SidecarProtocol",
                "Simulator",
            ],
            path: "Tests/Simulation/SimulationTests", swiftSettings: house),
        // On its own, so that it is built and tried within moments.
        .testTarget(
            name: "PlacementTests",
            dependencies: [
                "Identity", "Workloads", "Placement", "Primitives", "SeededInput", "SidecarProtocol",
                "Simulator",
            ],
            path: "Tests/Simulation/PlacementTests", swiftSettings: house),
        .testTarget(
            name: "RendezvousTests", dependencies: ["Primitives", "Rendezvous", "SeededInput"],
            path: "Tests/Unit/RendezvousTests", swiftSettings: house),
        // A node of the hash table behind a socket, among other programs' nodes: Tests/Conformance/RendezvousProbe/run.
        .executableTarget(
            name: "RendezvousProbe", dependencies: ["Primitives", "Rendezvous"],
            path: "Tests/Conformance/RendezvousProbe", exclude: ["run", "strangers.py", "transmission.py"],
            swiftSettings: house),
        // Random input that is the same for the same seed.
        .target(name: "SeededInput", path: "Tests/Support/SeededInput", swiftSettings: house),
        .testTarget(
            name: "PrimitivesTests", dependencies: ["Primitives", "SeededInput"],
            path: "Tests/Unit/PrimitivesTests", swiftSettings: house),
        .testTarget(
            name: "SystemIOTests", dependencies: ["Primitives", "SidecarProtocol", "SystemIO"],
            path: "Tests/Unit/SystemIOTests", swiftSettings: house),
        .testTarget(
            name: "SidecarProtocolTests",
            dependencies: [
                "Identity", "NodeLogic", "SidecarLogic", "Workloads", "SidecarProtocol", "Primitives",
                "SeededInput", "CSodium",
            ],
            path: "Tests/Unit/SidecarProtocolTests", exclude: ["Transcripts"], swiftSettings: house),
        .testTarget(
            name: "ReplicatedStateTests", dependencies: ["ReplicatedState", "Primitives", "SeededInput"],
            path: "Tests/Unit/ReplicatedStateTests", swiftSettings: house),
        .testTarget(
            name: "TransportTests",
            dependencies: ["Identity", "Workloads", "Primitives", "SidecarProtocol", "SystemIO", "Transport"]
                + nio,
            path: "Tests/Process/TransportTests", swiftSettings: house),
        .testTarget(
            name: "SidecarTests",
            dependencies: [
                "Identity", "SidecarLogic", "Workloads", "Sidecar", "Primitives", "ReplicatedState",
                "SidecarProtocol", "SystemIO", "Simulator",
                "StateFiles",
                "Transport", "CLinuxShims",
                "mesh-sidecar",
                .product(name: "NIOEmbedded", package: "swift-nio"),
            ] + nio, path: "Tests/Process/SidecarTests", swiftSettings: house),
        // The state server behind a socket, for what drives it from outside.
        .executableTarget(
            name: "StateProbe", dependencies: ["Primitives", "ReplicatedState"],
            path: "Tests/Conformance/StateProbe",
            exclude: ["compare.py", "generate.py"], swiftSettings: house),
        // A policy of many rules, measured: Tests/Benchmarks/rules.
        .executableTarget(
            name: "PolicyProbe",
            dependencies: ["Identity", "Workloads", "Primitives", "SidecarProtocol", "CLinuxShims"],
            path: "Tests/Benchmarks/PolicyProbe",
            swiftSettings: house),
        // The simulator's world of replicas, measured: Tests/Benchmarks/simulation.
        .executableTarget(
            name: "ReplicaWorldProbe", dependencies: ["Primitives", "ReplicatedState", "Simulator"],
            path: "Tests/Benchmarks/ReplicaWorldProbe", swiftSettings: house),
        // Random histories of placement, and bursts: Tests/Benchmarks/placement.
        .executableTarget(
            name: "PlacementProbe",
            dependencies: [
                "Identity", "Workloads", "Placement", "Primitives", "SidecarProtocol", "Simulator",
            ],
            path: "Tests/Benchmarks/PlacementProbe", swiftSettings: house),
        // How news spreads among up to a million nodes: Tests/Benchmarks/overlay.
        .executableTarget(
            name: "OverlayProbe", dependencies: ["Primitives", "Simulator"],
            path: "Tests/Benchmarks/OverlayProbe",
            swiftSettings: house),
        .executableTarget(
            name: "NodeTestClient",
            dependencies: ["Identity", "Workloads", "Primitives", "SidecarProtocol", "SystemIO", "Transport"]
                + nio,
            path: "Tests/Process/NodeTestClient", swiftSettings: house),
        .testTarget(
            name: "NodeTests",
            dependencies: [
                "Identity", "NodeLogic", "Workloads", "Primitives", "SidecarProtocol", "Node", "Transport",
                "mesh-node", "NodeTestClient",
            ] + nio,
            path: "Tests/Process/NodeTests", swiftSettings: house),
        .testTarget(
            name: "UserlandStackTests",
            dependencies: [
                "Identity", "SidecarLogic", "Workloads", "Sidecar", "Primitives", "SidecarProtocol",
                "SystemIO", "Transport", "CLinuxShims",
                "UserlandStackProbe",
            ]
                + nio,
            path: "Tests/Process/UserlandStackTests", exclude: ["liar.py", "world.py"], swiftSettings: house),
        // The stack's process and its sandbox, for the tests above.
        .executableTarget(
            name: "UserlandStackProbe", dependencies: ["Sidecar", "CLinuxShims", "UserlandStackAttack"],
            path: "Tests/Process/UserlandStackProbe", swiftSettings: house),
        .target(name: "UserlandStackAttack", path: "Tests/Process/UserlandStackAttack"),
        // Honest handshakes beside a flood, for Tests/Benchmarks/handshake-flood.
        .executableTarget(
            name: "HandshakeProbe",
            dependencies: ["Identity", "Workloads", "Primitives", "SidecarProtocol", "SystemIO", "Transport"]
                + nio,
            path: "Tests/Benchmarks/HandshakeProbe", swiftSettings: house),
        // What each process may do, tried from inside.
        .testTarget(
            name: "ConfinementTests",
            dependencies: ["Sidecar", "Node", "SystemIO", "CLinuxShims", "ConfinementProbe"],
            path: "Tests/Process/ConfinementTests", swiftSettings: house),
        .executableTarget(
            name: "ConfinementProbe",
            dependencies: ["Sidecar", "Node", "SystemIO", "CLinuxShims", "ConfinementAttack"],
            path: "Tests/Process/ConfinementProbe", swiftSettings: house),
        .target(
            name: "ConfinementAttack", dependencies: ["CLinuxShims"], path: "Tests/Process/ConfinementAttack"),
        // The rules of the house, as tests.
        .testTarget(name: "TidyTests", path: "Tests/Unit/TidyTests", swiftSettings: house),
        // The executable is built for the tests that run it.
        .testTarget(
            name: "LauncherTests",
            dependencies: [
                "Identity", "Workloads", "Launcher", "Primitives", "SidecarProtocol", "SystemIO",
                "mesh-launch",
            ],
            path: "Tests/Process/LauncherTests", exclude: ["Fixtures"], swiftSettings: house),
        .testTarget(
            name: "ApplicationsTests",
            dependencies: [
                "Identity", "Workloads", "Applications", "Primitives", "SidecarProtocol", "SeededInput",
                .product(name: "Yams", package: "Yams"),
            ], path: "Tests/Unit/ApplicationsTests", swiftSettings: house),
        .testTarget(
            name: "RunnerTests",
            dependencies: [
                "Identity", "Workloads", "Placement", "Runner", "Primitives", "SeededInput",
                "SidecarProtocol", "SystemIO",
            ],
            path: "Tests/Unit/RunnerTests", swiftSettings: house),
        // The built executables with real programs.
        .testTarget(
            name: "MeshTests", dependencies: ["Simulator"],
            path: "Tests/EndToEnd/MeshTests",
            exclude: [
                "Control/otlp-collector.py", "Control/browse.py", "Datapaths/probe-client.py",
                "Datapaths/probe-server.py",
            ],
            swiftSettings: house),
        .testTarget(
            name: "MeshCommandTests",
            dependencies: [
                "Agent", "ConfigFiles", "Deployments", "HostClient", "HostSupport", "Identity", "Images",
                "Inspection", "Sites", "Volumes", "Workloads", "Applications", "MeshCommand", "Primitives",
                "ReplicatedState", "SeededInput",
                "SidecarProtocol", "SystemIO", "Simulator",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ],
            path: "Tests/Unit/MeshCommandTests",
            exclude: ["Snapshots/help.txt", "Compose/compose-config.py"], swiftSettings: house),
    ]
)

/// `Scripts/build` leaves the tests' own programs out, and compiles the modules of all five executables side by side.
if Context.environment["MESH_BUILD_PRODUCTS"] == "1" {
    package.targets.removeAll { $0.isTest || $0.path?.hasPrefix("Tests/") == true }
    package.targets.append(
        .target(
            name: "CommandDependencies",
            dependencies: package.targets.first { $0.name == "MeshCommand" }?.dependencies ?? [],
            path: "Scripts/CommandDependencies"))
}
