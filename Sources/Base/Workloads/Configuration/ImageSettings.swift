// A workload's image settings: the image's file tree, and how the program starts in it. The terms follow Docker.

import Primitives

package struct ImageSettings: Hashable, Sendable {
    /// The image reference, such as `nginx:1.27`; empty if the program runs directly on the host.
    package var name = ""
    /// Overrides the image's entrypoint; `[""]` clears it. If unset, `command` is passed to the image's entrypoint.
    package var entrypoint: [String] = []
    /// The program's environment variables, each as `NAME=value`.
    package var environment: [String] = []
    /// The working directory; empty to use the image's, or else the launcher's.
    package var directory = ""
    package var volumes: [Volume] = []
    package var devices: [HostDevice] = []
    /// The host name that the program sees; empty to derive it from the workload's name.
    package var hostName = ""
    /// Capabilities added to (`NET_ADMIN`) or dropped from (`-CHOWN`) docker's defaults; `ALL` means every one.
    package var capabilities: [String] = []
    /// Whether the program's file tree is read-only, except for its volumes.
    package var isReadOnly = false
    /// The signal that asks the program to stop; empty to use the image's stop signal, or else SIGTERM.
    package var stopSignal = ""

    package init() {}
}

/// A mount in an image's file tree: `data:/var/lib/data`, `/srv/www:/www:ro`, `memory:/run` or `memory/cache:/cache`.
package struct Volume: Hashable, Sendable {
    package enum Source: Hashable, Sendable {
        /// A named volume: a directory that mesh stores for the workload's namespace.
        case named(String)
        /// A directory or file of the host. A relative path starts at the launcher's working directory.
        case path(String)
        /// An in-memory volume, which is deleted when the workload exits. The value is its size in bytes, or 0 for half of the
        /// host's memory. Certain `sharing` names select an on-disk scratch directory or the Docker socket instead.
        case memory(UInt64)
    }

    package var source: Source
    package var target: String
    package var isReadOnly: Bool
    /// The name under which several programs of the workload share an in-memory volume; empty if it isn't shared.
    package var sharing = ""
    /// Whether later host mounts below a writable host directory appear in the volume, as with Docker's `rslave`.
    package let followsHost: Bool

    /// The mount options that stand for `rslave` in configs and deployment orders. Earlier releases reject the word `rslave`, but
    /// accept and ignore `rbind,consistent`.
    fileprivate static let followingOptions: String = "rbind,consistent"

    /// Creates a volume.
    ///
    /// - Parameter followsHost: whether later host mounts appear in the volume. Applies only to a writable host path, because the
    ///   kernel would make such mounts writable even in a read-only volume.
    package init(_ source: Source, at target: String, isReadOnly: Bool = false, followsHost: Bool = false) {
        self.source = source
        self.target = target
        self.isReadOnly = isReadOnly
        self.followsHost = if case .path = source { followsHost && !isReadOnly } else { false }
    }

    package var spelling: String {
        let place =
            switch source {
            case .named(let name): "\(name):\(target)"
            // Prefix a relative path with `./`, so that it isn't mistaken for a volume's name.
            case .path(let path):
                "\(path.hasPrefix("/") || path.hasPrefix(".") ? path : "./" + path):\(target)"
            case .memory: "memory\(sharing.isEmpty ? "" : "/" + sharing):\(target)"
            }
        if case .memory(let bytes) = source, bytes > 0 {
            return place + ":size=\(bytes)" + (isReadOnly && !sharing.isEmpty ? ",ro" : "")
        }
        return isReadOnly ? place + ":ro" : followsHost ? "\(place):\(Volume.followingOptions)" : place
    }
}

extension Volume {
    /// The lifetime of a shared scratch directory that is stored on disk, such as `memory/disk.cache:/cache`. Earlier releases
    /// store such directories in memory.
    package enum ScratchLifetime: String, CaseIterable, Sendable {
        /// The directory keeps its contents when the instance's program restarts, unless a program's command or image settings
        /// have changed, or the workload also has an `ofLaunch` directory.
        case ofInstance = "disk."
        /// The directory is empty at each launch.
        case ofLaunch = "disk-once."
    }

    /// The lifetime of the volume if it is an on-disk scratch directory; otherwise nil.
    package var scratch: ScratchLifetime? {
        ScratchLifetime.allCases.first { sharing.hasPrefix($0.rawValue) }
    }
}

extension ConfigurationGrammar {
    /// Parses `SOURCE:TARGET`, optionally followed by a colon and Docker's options: `ro`, `rslave`, `size=`, and others that have
    /// no effect here.
    package static func parseVolume(_ text: String) throws(ConfigurationError) -> Volume {
        let fix =
            "write NAME:/DIR, /HOST/DIR:/DIR or memory:/DIR, and append :ro for read-only"
        let parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        guard (2...3).contains(parts.count), !parts[0].isEmpty, !text.utf8.contains(0) else {
            throw ConfigurationError("the volume \"\(text)\" isn't SOURCE:DIR", fix: fix)
        }
        let target = try parseMountTarget(parts[1])
        var isReadOnly = false
        var size: UInt64 = 0
        let options = parts.count == 3 ? parts[2].split(separator: ",").map { $0.lowercased() } : []
        var followsHost: Bool = options.joined(separator: ",") == Volume.followingOptions
        for option in options {
            switch option {
            case "ro", "readonly": isReadOnly = true
            case "rslave", "slave": followsHost = true
            case "rw", "z", "consistent", "cached", "delegated", "nocopy", "rbind", "rprivate", "private":
                break
            case _ where option.hasPrefix("size="):
                guard let bytes = parseByteCount(String(option.dropFirst(5))), (1...0x1p60).contains(bytes)
                else {
                    throw ConfigurationError(
                        "the volume \"\(text)\" has an invalid size", fix: "write size=64m")
                }
                size = UInt64(bytes)
            default:
                throw ConfigurationError(
                    "the volume \"\(text)\" has an unknown option \(option)", fix: fix)
            }
        }
        let source = parts[0]
        if source == "memory" { return Volume(.memory(size), at: target) }
        if source.hasPrefix("memory/") {
            var volume = Volume(.memory(size), at: target, isReadOnly: isReadOnly)
            volume.sharing = try parseVolumeName(String(source.dropFirst(7)))
            return volume
        }
        guard size == 0 else {
            throw ConfigurationError(
                "only an in-memory volume can have a size", fix: "write memory:\(target):size=64m")
        }
        if source.hasPrefix("/") || source.hasPrefix(".") {
            return Volume(.path(source), at: target, isReadOnly: isReadOnly, followsHost: followsHost)
        }
        guard !source.hasPrefix("~") else {
            throw ConfigurationError(
                "~ isn't expanded in the volume \"\(text)\"", fix: "use an absolute path")
        }
        return Volume(.named(try parseVolumeName(source)), at: target, isReadOnly: isReadOnly)
    }

    /// Validates and normalizes a mount target: an absolute path other than `/`, without `.` or `..`.
    package static func parseMountTarget(_ text: String) throws(ConfigurationError) -> String {
        let parts = text.split(separator: "/").map(String.init)
        guard text.hasPrefix("/"), !parts.isEmpty, !parts.contains("."), !parts.contains(".."),
            !text.utf8.contains(0)
        else {
            throw ConfigurationError(
                "a volume can't be mounted at \"\(text)\"",
                fix: "use an absolute path in the image, without . and ..")
        }
        return "/" + parts.joined(separator: "/")
    }

    package static func parseVolumeName(_ text: String) throws(ConfigurationError) -> String {
        let bytes = Array(text.utf8)
        guard (1...128).contains(bytes.count), NetworkAddressSyntax.isAlphanumeric(bytes[0]),
            bytes.allSatisfy({ NetworkAddressSyntax.isAlphanumeric($0) || "_.-".utf8.contains($0) })
        else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid volume name",
                fix: "use letters, digits, _, . and -, or start a host path with / or ./")
        }
        return text
    }

    /// Parses the host name that an image's program sees; it may be empty.
    package static func parseHostName(_ text: String) throws(ConfigurationError) -> String {
        guard text.utf8.count <= 64, text.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid hostname", fix: "use at most 64 printable ASCII characters")
        }
        return text
    }

    /// Validates an environment variable of the form `NAME=value`.
    package static func parseEnvironmentVariable(_ text: String) throws(ConfigurationError) -> String {
        guard let end = text.firstIndex(of: "="), end > text.startIndex, !text.utf8.contains(0) else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid environment variable", fix: "write NAME=value")
        }
        return text
    }

    /// Parses and normalizes a capability: `NET_ADMIN`, `CAP_NET_ADMIN`, `-CHOWN` or `ALL`.
    package static func parseCapability(_ text: String) throws(ConfigurationError) -> String {
        let upper = text.uppercased()
        let isTaken = upper.hasPrefix("-")
        var name = isTaken ? String(upper.dropFirst()) : upper
        if name.hasPrefix("CAP_") { name = String(name.dropFirst(4)) }
        guard name == "ALL" || ImageSettings.capabilityNames.contains(name) else {
            throw ConfigurationError(
                "unknown capability \"\(text)\"",
                fix: "use a name from capabilities(7), such as NET_ADMIN, or ALL"
            )
        }
        return (isTaken ? "-" : "") + name
    }

    /// Parses a signal written as `SIGQUIT`, `quit` or `3`, and returns its `SIG…` name.
    package static func parseStopSignal(_ text: String) throws(ConfigurationError) -> String {
        let upper = text.uppercased()
        let name = upper.hasPrefix("SIG") ? String(upper.dropFirst(3)) : upper
        let numbers = ImageSettings.signals
        if let number = Int32(name), let known = numbers.first(where: { $0.value == number }) {
            return "SIG" + known.key
        }
        guard numbers[name] != nil || isRealTimeSignal(name) else {
            throw ConfigurationError(
                "unknown signal \"\(text)\"", fix: "use a name such as SIGTERM, SIGINT or SIGQUIT")
        }
        return "SIG" + name
    }

    /// Returns whether `name` is a real-time signal from `RTMIN+0` to `RTMIN+30`. `RTMIN+3` is systemd's stop signal.
    private static func isRealTimeSignal(_ name: String) -> Bool {
        name.hasPrefix("RTMIN+") && UInt8(name.dropFirst(6)).map { $0 <= 30 } == true
    }

    static func parseBooleanValue(_ text: String, of key: String) throws(ConfigurationError) -> Bool {
        switch text.lowercased() {
        case "true", "yes", "on": return true
        case "false", "no", "off": return false
        default:
            throw ConfigurationError(
                "\(key) \"\(text)\" is neither true nor false", fix: "write true or false")
        }
    }
}

extension ImageSettings {
    /// The names of Linux capabilities, indexed by capability number.
    package static let capabilityNames = [
        "CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "KILL", "SETGID", "SETUID", "SETPCAP",
        "LINUX_IMMUTABLE", "NET_BIND_SERVICE", "NET_BROADCAST", "NET_ADMIN", "NET_RAW", "IPC_LOCK",
        "IPC_OWNER",
        "SYS_MODULE", "SYS_RAWIO", "SYS_CHROOT", "SYS_PTRACE", "SYS_PACCT", "SYS_ADMIN", "SYS_BOOT",
        "SYS_NICE",
        "SYS_RESOURCE", "SYS_TIME", "SYS_TTY_CONFIG", "MKNOD", "LEASE", "AUDIT_WRITE", "AUDIT_CONTROL",
        "SETFCAP",
        "MAC_OVERRIDE", "MAC_ADMIN", "SYSLOG", "WAKE_ALARM", "BLOCK_SUSPEND", "AUDIT_READ", "PERFMON", "BPF",
        "CHECKPOINT_RESTORE",
    ]

    package static let signals: [String: Int32] = [
        "HUP": 1, "INT": 2, "QUIT": 3, "ABRT": 6, "KILL": 9, "USR1": 10, "USR2": 12, "ALRM": 14, "TERM": 15,
        "CONT": 18, "WINCH": 28, "PWR": 30,
    ]

    /// Returns the number of a named signal, or nil if the name is unknown.
    package static func signalNumber(_ text: String) -> Int32? {
        let name = text.hasPrefix("SIG") ? String(text.dropFirst(3)) : text
        // SIGRTMIN is 34, because the C library reserves the first two real-time signals.
        if name.hasPrefix("RTMIN+") { return Int32(name.dropFirst(6)).map { 34 + $0 } }
        return signals[name]
    }
}

// MARK: - Encoding

extension ImageSettings {
    package var item: CBOR {
        let parts: [CBOR] = [
            .text(name), .texts(entrypoint), .texts(environment),
            .text(directory), .texts(volumes.map(\.spelling)), .text(hostName),
            .texts(capabilities), .bool(isReadOnly), .text(stopSignal),
        ]
        return .array(parts + (devices.isEmpty ? [] : [CBOR.texts(devices.map(\.spelling))]))
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "image", atLeast: 9)
        name = try fields.text(0)
        entrypoint = try fields.texts(1)
        environment = try fields.texts(2)
        directory = try fields.text(3)
        hostName = try fields.text(5)
        capabilities = try fields.texts(6)
        isReadOnly = try fields.bool(7)
        stopSignal = try fields.text(8)
        for text in try fields.texts(4) {
            guard let volume = try? ConfigurationGrammar.parseVolume(text) else {
                throw fields.invalidFieldError("volumes")
            }
            volumes.append(volume)
        }
        for text in fields.has(9) ? try fields.texts(9) : [] {
            guard let device = try? HostDevice(parsing: text) else {
                throw fields.invalidFieldError("devices")
            }
            devices.append(device)
        }
    }
}
