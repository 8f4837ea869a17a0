// Classifies systemd unit keys. A key that `SystemdServiceReader` doesn't support is normally reported. Some keys, such as
// `Description` and `RestartSec`, are silently ignored.

import Primitives

enum SystemdUnitKeyClassifier {
    /// Returns notes about the unsupported keys in `entries`: one note per reason, listing its keys and their lines.
    static func unsupportedKeyNotes(_ entries: [SystemdUnitFile.Entry]) -> [FileLineDiagnostic] {
        var found: [(what: String, fix: String, entries: [SystemdUnitFile.Entry])] = []
        for entry in entries where shouldReportAsUnsupported(entry) {
            let group = groups.first { $0.keys.contains { entry.key.hasPrefix($0) } }
            let what = group?.what ?? "not supported by mesh"
            if let index = found.firstIndex(where: { $0.what == what }) {
                found[index].entries.append(entry)
            } else {
                found.append((what, group?.fix ?? "remove the setting", [entry]))
            }
        }
        return found.map { reason in
            let first = reason.entries[0]
            let others = reason.entries.dropFirst().map { ", \($0.key) (line \($0.line))" }.joined()
            return FileLineDiagnostic(
                first.line,
                "\(first.key)\(others) \(others.isEmpty ? "has" : "have") no effect: \(reason.what)",
                fix: reason.fix)
        }
    }

    private static func shouldReportAsUnsupported(_ entry: SystemdUnitFile.Entry) -> Bool {
        !entry.section.hasPrefix("X-") && !entry.key.hasPrefix("X-") && entry.section != "Install"
            && !silent.contains(entry.key) && !taken.contains(entry.key) && !entry.value.isEmpty
            // Ignore references to targets, which are stages of the host's boot, because the boot is already complete.
            && !entry.value.split(separator: " ").allSatisfy { $0.hasSuffix(".target") }
    }

    // MARK: Spelling

    private static let spellings: [String: String] = Dictionary(
        (taken.union(silent).union(["Unit", "Service", "Install", "X-Mesh"])).map { ($0.lowercased(), $0) },
        uniquingKeysWith: { first, _ in first })

    static func canonicalSpelling(section: Substring) -> String {
        spellings[section.lowercased()] ?? String(section)
    }

    /// Returns the canonical capitalization of `key`. Keys in [X-Mesh] are lowercase.
    static func canonicalSpelling(key: Substring, in section: String) -> String {
        section == "X-Mesh" ? key.lowercased() : spellings[key.lowercased()] ?? String(key)
    }

    /// The keys that count as supported. `SystemdServiceReader` reads all of them except `PassEnvironment`.
    static let taken: Set<String> = [
        "Type", "PIDFile", "PermissionsStartOnly", "ExecStart", "ExecStartPre", "ExecStartPost",
        "Environment", "EnvironmentFile",
        "UnsetEnvironment",
        "PassEnvironment", "User", "DynamicUser", "WorkingDirectory", "Restart", "TimeoutStopSec",
        "TimeoutSec",
        "UMask", "Nice", "RuntimeDirectory", "RuntimeDirectoryMode", "StateDirectory", "StateDirectoryMode",
        "CacheDirectory", "CacheDirectoryMode", "LogsDirectory", "LogsDirectoryMode",
        "ConfigurationDirectory",
        "ConfigurationDirectoryMode", "LimitCPU", "LimitFSIZE", "LimitDATA", "LimitSTACK", "LimitCORE",
        "LimitRSS",
        "LimitNOFILE", "LimitAS", "LimitNPROC", "LimitMEMLOCK", "LimitLOCKS", "LimitSIGPENDING",
        "LimitMSGQUEUE",
        "LimitNICE", "LimitRTPRIO", "LimitRTTIME",
    ]

    private static let silent: Set<String> = [
        "Description", "Documentation", "GuessMainPID", "SyslogIdentifier", "NotifyAccess", "Group",
        // Keys that mostly affect how systemd starts, stops or restarts the program.
        "ExecReload", "RequiresMountsFor",
        "TimeoutStartSec", "RestartSec", "StartLimitIntervalSec", "StartLimitBurst", "StartLimitInterval",
        "DefaultDependencies", "KillMode", "SendSIGKILL", "SourcePath", "RemainAfterExit", "IgnoreSIGPIPE",
        "SuccessExitStatus", "RestartPreventExitStatus", "RuntimeDirectoryPreserve",
    ]

    private static let groups: [(keys: [String], what: String, fix: String)] = [
        (
            ["ExecStopPost"], "no command is run after the program exits",
            "use ExecStartPre to run it before the next start"
        ),
        (
            ["ExecStop", "KillSignal", "FinalKillSignal", "SendSIGHUP"],
            "programs are stopped with SIGTERM", "make sure that the program handles SIGTERM"
        ),
        (
            [
                "After", "Before", "Wants", "Requires", "Requisite", "BindsTo", "PartOf", "Upholds",
                "Conflicts",
                "PropagatesReload", "ReloadPropagated", "OnFailure", "OnSuccess", "JoinsNamespace",
            ],
            "mesh doesn't track other units", "start them with systemctl or mesh apply"
        ),
        (
            ["Condition", "Assert", "ExecCondition"], "the program is started unconditionally",
            "apply the file only on hosts that meet the condition"
        ),
        (
            ["IPAddress", "SocketBind", "RestrictNetworkInterfaces", "PrivateNetwork"],
            "mesh controls the workload's network, and blocks unlisted destinations",
            "list allowed destinations with egress= in [X-Mesh]"
        ),
        (
            [
                "Protect", "Private", "Restrict", "SystemCall", "Capability", "AmbientCapabilities",
                "NoNewPrivileges", "MemoryDeny", "Lock", "ReadWrite", "ReadOnly", "Inaccessible",
                "NoExecPaths", "ExecPaths",
                "RemoveIPC", "SecureBits", "Bind", "TemporaryFileSystem", "Root", "Mount", "Proc", "Keyring",
                "AppArmor", "SELinux", "Smack",
            ],
            "the program can access the same host files as its user", "rely on its user's permissions"
        ),
        (
            [
                "Memory", "CPU", "IO", "Tasks", "Slice", "Delegate", "Device", "BlockIO", "IPAccounting",
                "ManagedOOM", "OOM",
            ],
            "a workload has no control group of its own", "use a Limit… key instead"
        ),
        (
            ["Standard", "TTY", "Log", "Syslog", "Utmp"], "output goes to mesh's log",
            "read it with mesh logs"
        ),
        (
            ["Watchdog", "BusName", "Sockets", "FileDescriptorStore", "Service"],
            "mesh doesn't supervise programs this way",
            "have the program open its own sockets and exit by itself"
        ),
    ]
}
