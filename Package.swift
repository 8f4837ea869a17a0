// swift-tools-version: 6.3
import PackageDescription

/// `Scripts/build-debug` sets this variable for the optimized build of the tests. That build has SwiftPM's release configuration,
/// which is the only way to optimize the packages. Our own modules remain debug code, and only the busy ones are optimized.
let isOptimizedTestBuild: Bool = Context.environment["MESH_BUILD_FOR_TESTS"] == "1"

/// Settings of every target of our own: warnings are errors, language mode 6.
let common: [SwiftSetting] =
    [
        .treatAllWarnings(as: .error),
        .enableUpcomingFeature("ExistentialAny"),
        .enableUpcomingFeature("MemberImportVisibility"),
    ] + (isOptimizedTestBuild ? [.define("DEBUG"), .unsafeFlags(["-Onone"])] : [])

/// For the modules in which simulations, fuzzers and end-to-end tests spend more time than their optimization takes.
/// Optimizing for size takes a fifth less time than optimizing for speed.
let busy: [SwiftSetting] = isOptimizedTestBuild ? [.unsafeFlags(["-Osize"])] : []

/// Optimizes a module in every debug build, and keeps its assertions.
let optimized: [SwiftSetting] =
    isOptimizedTestBuild
    ? [.unsafeFlags(["-O"])]
    : [.unsafeFlags(["-O", "-assert-config", "Debug"], .when(configuration: .debug))]

/// Optimization takes seven eighths of a module's compilation, most of it to specialize the standard library's collections. No byte
/// of a connection passes these modules, so they are optimized for size. Without optimization `mesh logs` takes several times as long.
let small: [SwiftSetting] =
    isOptimizedTestBuild ? [] : [.unsafeFlags(["-Osize"], .when(configuration: .release))]

/// For modules that mostly wait for I/O. They compile in a quarter of the time, and are optimized only for the simulator's long runs.
let unoptimized: [SwiftSetting] =
    Context.environment["MESH_BUILD_TESTS"] == "DomainWorld"
    ? [] : [.unsafeFlags(["-Onone"], .when(configuration: .release))]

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

let nioCore: Target.Dependency = .product(name: "NIOCore", package: "swift-nio")
let nioPosix: Target.Dependency = .product(name: "NIOPosix", package: "swift-nio")
let nioHTTP: Target.Dependency = .product(name: "NIOHTTP1", package: "swift-nio")
let nioHTTP2: Target.Dependency = .product(name: "NIOHTTP2", package: "swift-nio-http2")
let nioHPACK: Target.Dependency = .product(name: "NIOHPACK", package: "swift-nio-http2")
let nioEmbedded: Target.Dependency = .product(name: "NIOEmbedded", package: "swift-nio")
let logging: Target.Dependency = .product(name: "Logging", package: "swift-log")
let argumentParser: Target.Dependency = .product(name: "ArgumentParser", package: "swift-argument-parser")
let yams: Target.Dependency = .product(name: "Yams", package: "Yams")

let serviceImports: [Target.Dependency] = [
    "AgentLogic", "CLinuxShims", "HostClient", "HostSupport", "Identity", "Orders", "Placement", "Primitives",
    "SystemIO", "Workloads",
]

/// The directories of Sources that group Swift modules. The other modules are at its top.
let groups: [String: [String]] = [
    "Base": ["Identity", "Primitives", "SystemIO", "Workloads"],
    "Connections": ["SidecarLogic", "Transport"],
    "Discovery": ["Node", "NodeLogic", "Overlay", "Rendezvous"],
    "State": ["ReplicatedState", "StateFiles"],
    "Scheduling": ["Orders", "Placement", "Runner"],
    "Services": [
        "Agent", "AgentLogic", "DockerAPI", "Images", "Inspection", "Sites", "StatusPage", "VolumeServer",
        "VolumeServerLogic", "Volumes",
    ],
    "Projects": ["Applications", "Deployments", "Planning"],
    "Host": ["ConfigFiles", "HostClient", "HostSupport"],
]

func path(of module: String) -> String {
    "Sources/" + (groups.first { $0.value.contains(module) }.map { $0.key + "/" } ?? "") + module
}

/// A module of the pure core: state machines without I/O.
func pure(_ name: String, _ imports: [Target.Dependency], _ settings: [SwiftSetting] = busy) -> Target {
    .target(name: name, dependencies: imports, path: path(of: name), swiftSettings: common + lean + settings)
}

/// A module that does I/O for launcher, sidecar, node or runner.
func shell(_ name: String, _ imports: [Target.Dependency], _ settings: [SwiftSetting] = []) -> Target {
    .target(name: name, dependencies: imports, path: path(of: name), swiftSettings: common + lean + settings)
}

/// A module that only the `mesh` executable links.
func command(_ name: String, _ imports: [Target.Dependency], _ settings: [SwiftSetting] = []) -> Target {
    .target(name: name, dependencies: imports, path: path(of: name), swiftSettings: common + small + settings)
}

/// An executable of the product: a main of a few lines.
func executable(_ name: String, _ module: Target.Dependency) -> Target {
    .executableTarget(
        name: name, dependencies: [module], path: "Sources/Executables/" + name, swiftSettings: common,
        linkerSettings: systemLibraries)
}

func lastComponent(of path: String) -> String { path.split(separator: "/").suffix(1).joined() }

/// A test target, by its path below Tests. Its dependencies include the executables that it starts.
func tests(_ path: String, _ imports: [Target.Dependency], exclude: [String] = []) -> Target {
    .testTarget(
        name: lastComponent(of: path), dependencies: imports, path: "Tests/" + path, exclude: exclude,
        swiftSettings: common)
}

/// A library for tests.
func support(_ path: String, _ imports: [Target.Dependency]) -> Target {
    .target(
        name: lastComponent(of: path), dependencies: imports, path: "Tests/" + path,
        swiftSettings: common + busy)
}

/// A program that a test or a benchmark starts.
func probe(
    _ path: String, _ imports: [Target.Dependency], exclude: [String] = [], settings: [SwiftSetting] = [],
    linker: [LinkerSetting] = []
) -> Target {
    .executableTarget(
        name: lastComponent(of: path), dependencies: imports, path: "Tests/" + path, exclude: exclude,
        swiftSettings: common + settings, linkerSettings: linker)
}

/// docs/internals/architecture.md describes these modules.
let productTargets: [Target] = [
    // C: system libraries by module map, and our own shims.
    .systemLibrary(name: "CSodium", path: "Sources/C/CSodium"),
    .systemLibrary(name: "CSlirp", path: "Sources/C/CSlirp"),
    .systemLibrary(name: "CNetlink", path: "Sources/C/CNetlink", pkgConfig: "libnl-route-3.0"),
    .target(name: "CCrypto", path: "Sources/C/CCrypto"),
    .target(name: "CLinuxShims", path: "Sources/C/CLinuxShims"),
    .target(name: "CVolumeServer", path: "Sources/C/CVolumeServer"),
    // Lua for scripts of the state, loaded when the first one comes.
    .target(name: "CLua", path: "Sources/C/CLua", linkerSettings: [.linkedLibrary("dl")]),

    // Primitives is small, and every parser's loops over bytes run in it, so each build optimizes it.
    pure("Primitives", [], optimized),
    pure("Identity", ["CCrypto", "CSodium", "Primitives"]),
    pure("Workloads", ["Identity", "Primitives"]),
    pure("Orders", ["Identity", "Primitives", "Workloads"], busy + small),
    pure("Overlay", ["Primitives"]),
    pure("SidecarProtocol", ["Identity", "Overlay", "Primitives", "Workloads"]),
    pure("SidecarLogic", ["Identity", "Primitives", "SidecarProtocol", "Workloads"]),
    pure("NodeLogic", ["Identity", "Overlay", "Primitives", "SidecarProtocol", "Workloads"]),
    pure("ReplicatedState", ["Primitives"]),
    pure("Rendezvous", ["Primitives"]),
    pure("Placement", ["Identity", "Orders", "Primitives", "Workloads"], busy + small),
    pure("AgentLogic", ["Identity", "Orders", "Placement", "Primitives", "Workloads"], small),
    pure("VolumeServerLogic", ["Primitives", "Workloads"]),

    shell("SystemIO", ["CLinuxShims", "Primitives"], busy),
    shell(
        "Transport",
        [
            "CLinuxShims", "Identity", "Primitives", "SidecarProtocol", "SystemIO", "Workloads", logging,
            nioCore, nioHTTP, nioPosix,
        ], busy),
    shell(
        "Sidecar",
        [
            "CLinuxShims", "CLua", "CSlirp", "Identity", "Primitives", "ReplicatedState", "SidecarLogic",
            "SidecarProtocol", "StateFiles", "SystemIO", "Transport", "Workloads", logging, nioCore,
            nioEmbedded, nioHPACK, nioHTTP, nioHTTP2, nioPosix,
        ], busy),
    shell("StateFiles", ["ReplicatedState"], small),
    shell(
        "Node",
        [
            "CLinuxShims", "Identity", "NodeLogic", "Primitives", "Rendezvous", "SidecarProtocol", "SystemIO",
            "Transport", "Workloads", logging, nioCore, nioPosix,
        ], small),
    shell(
        "Launcher",
        ["CLinuxShims", "CNetlink", "Identity", "Primitives", "SystemIO", "VolumeServerLogic", "Workloads"],
        small),
    shell(
        "Runner",
        [
            "CLinuxShims", "Identity", "Orders", "Placement", "Primitives", "SidecarProtocol", "SystemIO",
            "Workloads",
        ], busy + small),

    // Only `mesh` links this module, but every write to a served volume passes through it, so it is optimized for speed.
    shell(
        "VolumeServer",
        [
            "CLinuxShims", "CVolumeServer", "HostSupport", "Primitives", "SystemIO", "VolumeServerLogic",
            "Workloads",
        ], busy),

    command("Applications", ["Identity", "Orders", "Primitives", "Workloads"]),
    command(
        "Planning",
        [
            "AgentLogic", "Applications", "Identity", "Orders", "Placement", "Primitives", "SidecarProtocol",
            "Workloads",
        ]),
    command("HostSupport", ["CLinuxShims", "Identity", "Primitives", "SystemIO", "Workloads"], busy),
    command(
        "ConfigFiles",
        [
            "Applications", "HostSupport", "Identity", "Orders", "Primitives", "SidecarProtocol", "SystemIO",
            "Workloads", yams,
        ]),
    command(
        "HostClient",
        [
            "AgentLogic", "Applications", "CLinuxShims", "ConfigFiles", "HostSupport", "Identity", "Orders",
            "Placement", "Primitives", "SidecarProtocol", "SystemIO", "Workloads",
            // Each sync of a synchronous copy waits for this module's connection, so only test builds skip its optimization.
        ], isOptimizedTestBuild ? unoptimized : []),
    command("Images", serviceImports, unoptimized),
    command("Sites", serviceImports, unoptimized),
    command(
        "Volumes",
        [
            "AgentLogic", "Applications", "CLinuxShims", "ConfigFiles", "HostClient", "HostSupport",
            "Identity", "Images", "Orders", "Placement", "Primitives", "SystemIO", "VolumeServerLogic",
            "Workloads",
        ]),
    command("Inspection", serviceImports + ["SidecarProtocol"]),
    command(
        "Agent",
        [
            "AgentLogic", "CLinuxShims", "ConfigFiles", "HostClient", "HostSupport", "Identity", "Images",
            "Inspection", "Orders", "Placement", "Primitives", "SidecarProtocol", "Sites", "SystemIO",
            "Volumes", "Workloads",
        ], unoptimized),
    command("DockerAPI", serviceImports + ["Images", "Inspection"], unoptimized),
    command(
        "StatusPage",
        [
            "HostClient", "HostSupport", "Identity", "Inspection", "Primitives", "SystemIO", "Volumes",
            "Workloads",
        ], unoptimized),
    command(
        "Deployments",
        [
            "AgentLogic", "Applications", "CLinuxShims", "ConfigFiles", "HostClient", "HostSupport",
            "Identity", "Images", "Orders", "Placement", "Planning", "Primitives", "SidecarProtocol", "Sites",
            "SystemIO", "Volumes", "Workloads", yams,
        ]),
    command(
        "MeshCommand",
        [
            "Agent", "AgentLogic", "Applications", "CLinuxShims", "ConfigFiles", "Deployments", "DockerAPI",
            "HostClient", "HostSupport", "Identity", "Images", "Inspection", "Orders", "Placement",
            "Planning", "Primitives", "ReplicatedState", "SidecarLogic", "SidecarProtocol", "Sites",
            "StateFiles", "StatusPage", "SystemIO", "VolumeServer", "Volumes", "Workloads", argumentParser,
        ], unoptimized),

    executable("mesh-launch", "Launcher"),
    executable("mesh-sidecar", "Sidecar"),
    executable("mesh-node", "Node"),
    executable("mesh-runner", "Runner"),
    executable("mesh", "MeshCommand"),
]

let testTargets: [Target] = [
    support("Support/SeededInput", []),
    support("Support/ProgramFiles", []),
    support("Support/Corpus", []),
    support("Support/Histories", []),
    .executableTarget(name: "EnterHost", path: "Tests/Support/EnterHost"),
    .systemLibrary(name: "TypeRecords", path: "Tests/Support/TypeRecords"),

    tests("Unit/TidyTests", []),
    tests("Unit/LayoutTests", ["Launcher", "MeshCommand", "Node", "Runner", "Sidecar", "TypeRecords"]),
    tests("Unit/WorkloadsTests", ["Identity", "Primitives", "SeededInput", "Workloads"]),
    tests(
        "Unit/VolumesTests",
        [
            "AgentLogic", "Applications", "CLinuxShims", "ConfigFiles", "HostClient", "HostSupport",
            "Identity", "Orders", "Placement", "Primitives", "SeededInput", "SystemIO", "VolumeServerLogic",
            "Volumes", "Workloads",
        ]),
    tests("Unit/VolumeServerTests", ["Primitives", "SeededInput", "VolumeServerLogic", "Workloads"]),
    tests("Unit/PrimitivesTests", ["Primitives", "SeededInput"]),
    tests(
        "Unit/GoldenTests",
        [
            "HostClient", "HostSupport", "Identity", "Launcher", "NodeLogic", "Orders", "Overlay",
            "Placement", "Primitives", "Rendezvous", "SidecarProtocol", "Sites", "VolumeServerLogic",
            "Volumes", "Workloads",
        ]),
    tests("Unit/ReplicatedStateTests", ["Primitives", "ReplicatedState", "SeededInput"]),
    tests("Unit/RendezvousTests", ["Primitives", "Rendezvous", "SeededInput"]),
    tests("Unit/SystemIOTests", ["CLinuxShims", "Identity", "Primitives", "SystemIO"]),
    tests(
        "Unit/RunnerTests",
        ["Identity", "Orders", "Placement", "Primitives", "Runner", "SeededInput", "SystemIO", "Workloads"]),
    tests(
        "Unit/ApplicationsTests",
        [
            "Applications", "Corpus", "Identity", "Primitives", "SeededInput", "SidecarProtocol", "Workloads",
            yams,
        ]),
    tests(
        "Unit/SidecarProtocolTests",
        [
            "CSodium", "Corpus", "Identity", "NodeLogic", "Orders", "Overlay", "Primitives", "SeededInput",
            "SidecarLogic", "SidecarProtocol", "Workloads",
        ], exclude: ["Transcripts"]),
    tests(
        "Unit/MeshCommandTests",
        [
            "Agent", "AgentLogic", "Applications", "CLinuxShims", "ConfigFiles", "Corpus", "Deployments",
            "DockerAPI", "HostClient", "HostSupport", "Identity", "Images", "Inspection", "Launcher",
            "MeshCommand", "Orders", "Placement", "Primitives", "SeededInput", "SidecarProtocol", "Simulator",
            "Sites", "StatusPage", "SystemIO", "Workloads", argumentParser,
        ], exclude: ["Snapshots/help.txt", "Compose/compose-config.py"]),

    support(
        "Simulation/Simulator",
        [
            "AgentLogic", "Histories", "Identity", "NodeLogic", "Orders", "Overlay", "Placement",
            "Primitives", "ReplicatedState", "SidecarLogic", "SidecarProtocol", "Workloads",
        ]),
    tests(
        "Simulation/SimulationTests",
        [
            "Corpus", "Histories", "Identity", "NodeLogic", "Primitives", "ReplicatedState", "SidecarLogic",
            "SidecarProtocol", "Simulator", "Workloads",
        ]),
    support(
        "Simulation/PlannerWorld",
        [
            "AgentLogic", "Applications", "Identity", "Orders", "Placement", "Planning", "Primitives",
            "SeededInput", "Workloads",
        ]),
    .target(name: "InterceptedCalls", path: "Tests/Simulation/InterceptedCalls"),
    probe(
        "Simulation/DomainWorld",
        [
            "Agent", "AgentLogic", "Applications", "Deployments", "HostClient", "HostSupport", "Identity",
            "InterceptedCalls", "Orders", "Placement", "Planning", "Primitives", "Runner",
            "SidecarProtocol", "Simulator", "SystemIO", "VolumeServer", "VolumeServerLogic", "Volumes",
            "Workloads",
        ], settings: busy),
    tests("Simulation/PlannerTests", ["PlannerWorld", "Planning", "Primitives"]),
    tests(
        "Simulation/PlacementTests",
        [
            "AgentLogic", "Identity", "Orders", "Placement", "Primitives", "SeededInput", "SidecarProtocol",
            "Simulator", "Workloads",
        ]),

    tests(
        "Process/TransportTests",
        [
            "CLinuxShims", "Identity", "Primitives", "SidecarProtocol", "SystemIO", "Transport", "Workloads",
            nioCore, nioPosix,
        ]),
    tests(
        "Process/LauncherTests",
        ["Identity", "Launcher", "Primitives", "ProgramFiles", "SystemIO", "Workloads", "mesh-launch"],
        exclude: ["Fixtures"]),
    tests(
        "Process/SidecarTests",
        [
            "CLinuxShims", "Identity", "Primitives", "ReplicatedState", "SeededInput", "Sidecar",
            "SidecarLogic", "SidecarProtocol", "Simulator", "StateFiles", "SystemIO", "Transport",
            "Workloads", "mesh-sidecar", nioCore, nioEmbedded, nioHPACK, nioHTTP2, nioPosix,
        ]),
    tests(
        "Process/NodeTests",
        [
            "Identity", "Node", "NodeLogic", "NodeTestClient", "Primitives", "SidecarProtocol", "SystemIO",
            "Workloads", "mesh-node", logging, nioCore, nioPosix,
        ]),
    probe(
        "Process/NodeTestClient",
        [
            "Identity", "Primitives", "SidecarProtocol", "SystemIO", "Transport", "Workloads", nioCore,
            nioPosix,
        ]),
    tests(
        "Process/UserSpaceStackTests",
        [
            "CLinuxShims", "Identity", "Primitives", "Sidecar", "SidecarLogic", "SystemIO", "Transport",
            "UserSpaceStackProbe", "Workloads", nioCore, nioPosix,
        ], exclude: ["liar.py", "world.py"]),
    probe("Process/UserSpaceStackProbe", ["CLinuxShims", "Sidecar", "UserSpaceStackAttack"]),
    .target(name: "UserSpaceStackAttack", path: "Tests/Process/UserSpaceStackAttack"),
    tests(
        "Process/ConfinementTests",
        ["CLinuxShims", "ConfinementProbe", "Node", "Sidecar", "SystemIO", "VolumeServer"]),
    probe(
        "Process/ConfinementProbe",
        ["CLinuxShims", "ConfinementAttack", "Node", "Sidecar", "SystemIO", "VolumeServer"]),
    .target(
        name: "ConfinementAttack", dependencies: ["CLinuxShims"], path: "Tests/Process/ConfinementAttack"),

    // These targets import no module of the product, so that they can start first. MeshTests takes longest to compile.
    tests("EndToEnd/Harness", ["EnterHost", "ProgramFiles"]),
    tests("EndToEnd/PromiseTests", ["Harness"]),
    tests(
        "EndToEnd/MeshTests", ["Harness", "Histories"],
        exclude: [
            "OneHost/Control/otlp-collector.py", "OneHost/Control/browse.py",
            "OneHost/Datapaths/probe-client.py", "OneHost/Datapaths/probe-server.py",
        ]),

    probe(
        "Conformance/StateProbe", ["Primitives", "ReplicatedState"], exclude: ["compare.py", "generate.py"]),
    probe(
        "Conformance/RendezvousProbe", ["Primitives", "Rendezvous"],
        exclude: ["run", "strangers.py", "transmission.py"]),

    probe(
        "Benchmarks/HandshakeProbe",
        [
            "Identity", "Primitives", "SidecarProtocol", "SystemIO", "Transport", "Workloads", nioCore,
            nioPosix,
        ]),
    probe("Benchmarks/PlannerProbe", ["PlannerWorld"]),
    .systemLibrary(name: "HeapUsage", path: "Tests/Benchmarks/HeapUsage"),
    probe(
        "Benchmarks/OverlayProbe", ["CSodium", "HeapUsage", "Identity", "Primitives", "Simulator"],
        linker: [.unsafeFlags(["-Xlinker", "--wrap=crypto_sign_verify_detached"])]),
    probe(
        "Benchmarks/PlacementProbe",
        ["Identity", "Orders", "Placement", "Primitives", "SidecarProtocol", "Simulator", "Workloads"]),
    probe(
        "Benchmarks/PolicyProbe", ["CLinuxShims", "Identity", "Primitives", "SidecarProtocol", "Workloads"]),
    probe("Benchmarks/ReplicaWorldProbe", ["Primitives", "ReplicatedState", "Simulator"]),
]

/// SwiftPM links all test targets into one bundle, so it can only leave out a target that the package doesn't list.
/// MESH_BUILD_TESTS names the wanted targets, or their directories below Tests. Without that variable all are listed.
func chosen(among targets: [Target]) -> [Target] {
    guard let words = Context.environment["MESH_BUILD_TESTS"]?.split(separator: " ") else { return targets }
    var pending: [Target] = targets.filter {
        ($0.path ?? "").split(separator: "/").contains(where: words.contains)
    }
    var names: Set<String> = []
    while let target = pending.popLast() {
        guard names.insert(target.name).inserted else { continue }
        for case .byNameItem(let name, _) in target.dependencies {
            pending += targets.filter { $0.name == name }
        }
    }
    return targets.filter { names.contains($0.name) }
}

/// SwiftPM warns about a pinned package that no target uses. The condition is never true, so nothing more is compiled.
let pinnedProducts: [Target.Dependency] = [
    .product(name: "Atomics", package: "swift-atomics", condition: .when(platforms: [.windows])),
    .product(name: "SystemPackage", package: "swift-system", condition: .when(platforms: [.windows])),
]

/// `Scripts/build` builds this target first, so that MeshCommand compiles beside the other executables' modules.
let commandDependencies: Target = .target(
    name: "CommandDependencies",
    dependencies: (productTargets.first { $0.name == "MeshCommand" }?.dependencies ?? []) + pinnedProducts,
    path: "Scripts/CommandDependencies")

/// `make preview` builds this target first, because these executables are enough to launch a program.
let launchExecutables: Target = .target(
    name: "LaunchExecutables", dependencies: ["mesh-launch", "mesh-node", "mesh-sidecar"],
    path: "Scripts/LaunchExecutables")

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
        .package(url: "https://github.com/apple/swift-nio-http2", exact: "1.46.0"),
        .package(url: "https://github.com/apple/swift-log", exact: "1.16.2"),
        .package(url: "https://github.com/apple/swift-argument-parser", exact: "1.8.2"),
        .package(url: "https://github.com/jpsim/Yams", exact: "6.2.2"),
        // swift-nio accepts ranges of these packages, and Package.resolved isn't committed.
        .package(url: "https://github.com/apple/swift-atomics", exact: "1.3.0"),
        .package(url: "https://github.com/apple/swift-collections", exact: "1.6.0"),
        .package(url: "https://github.com/apple/swift-system", exact: "1.8.1"),
    ],
    targets: productTargets + [commandDependencies, launchExecutables] + chosen(among: testTargets)
)
