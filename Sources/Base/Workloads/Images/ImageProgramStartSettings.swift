// How an image's program starts: the image's settings, overridden by the workload's configuration.

import Primitives

package struct ImageProgramStartSettings: Hashable, Sendable {
    /// The program and its arguments.
    package var words: [String]
    package var environment: [String]
    package var directory: String
    /// The volume paths that the image declares, except those at which the configuration mounts a volume.
    package var volumes: [String]
    package var stopSignal: Int32

    package static let path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

    /// Combines the image's settings with the workload's.
    ///
    /// - Parameters:
    ///   - command: the arguments from the command line, or else from the configuration.
    ///   - hostName: the host name that the program sees.
    ///   - terminal: the TERM variable of the starting user, if known.
    package init(
        _ image: StoredImage, _ settings: ImageSettings, command: [String], hostName: String, home: String,
        terminal: String?
    ) {
        // As in Docker, overriding the entrypoint also discards the image's default command.
        let usual = settings.entrypoint.isEmpty ? image.command : []
        let entrypoint = settings.entrypoint.isEmpty ? image.entrypoint : settings.entrypoint
        words = (entrypoint == [""] ? [] : entrypoint) + (command.isEmpty ? usual : command)
        var variables = [ImageProgramStartSettings.path, "HOSTNAME=\(hostName)", "HOME=\(home)"]
        if let terminal { variables.append("TERM=\(terminal)") }
        for variable in image.environment + settings.environment {
            let name = variable.prefix { $0 != "=" }
            variables.removeAll { $0.prefix { $0 != "=" } == name }
            variables.append(variable)
        }
        environment = variables
        let directory = settings.directory.isEmpty ? image.directory : settings.directory
        // A relative path is resolved against the image's working directory.
        let isWhole = directory.isEmpty || directory.hasPrefix("/")
        let start = image.directory.hasPrefix("/") ? image.directory : "/"
        self.directory =
            directory.isEmpty
            ? "/" : isWhole ? directory : start + (start.hasSuffix("/") ? "" : "/") + directory
        volumes = image.volumes.compactMap { try? ConfigurationGrammar.parseMountTarget($0) }.filter {
            target in
            !settings.volumes.contains { $0.target == target }
        }
        let signal = settings.stopSignal.isEmpty ? image.stopSignal : settings.stopSignal
        // Accept any signal by number, and fall back to SIGTERM for an invalid signal rather than failing.
        let number = Int32(signal).flatMap { (1...64).contains($0) ? $0 : nil }
        stopSignal =
            number ?? (try? ConfigurationGrammar.parseStopSignal(signal)).flatMap {
                ImageSettings.signalNumber($0)
            }
            ?? 15
    }
}

extension ImageSettings {
    /// The capabilities that Docker grants to root in a container by default.
    private static let usualCapabilities = [
        "CHOWN", "DAC_OVERRIDE", "FSETID", "FOWNER", "MKNOD", "NET_RAW", "SETGID", "SETUID", "SETFCAP",
        "SETPCAP",
        "NET_BIND_SERVICE", "SYS_CHROOT", "KILL", "AUDIT_WRITE",
    ]

    /// The bit mask of the capabilities that the program may have.
    package var capabilityBits: UInt64 {
        func bits(_ names: [String]) -> UInt64 {
            names.contains("ALL")
                ? (1 << UInt64(ImageSettings.capabilityNames.count)) - 1
                : names.reduce(0) { bits, name in
                    bits | (ImageSettings.capabilityNames.firstIndex(of: name).map { 1 << UInt64($0) } ?? 0)
                }
        }
        let added = capabilities.filter { !$0.hasPrefix("-") }
        let taken = capabilities.filter { $0.hasPrefix("-") }.map { String($0.dropFirst()) }
        // Named capabilities override ALL. Dropping ALL and adding NET_ADMIN leaves only NET_ADMIN. Adding ALL and dropping CHOWN
        // leaves all but CHOWN.
        let start = taken.contains("ALL") ? 0 : bits(ImageSettings.usualCapabilities)
        return (start | bits(added)) & ~bits(taken.filter { $0 != "ALL" })
    }
}
