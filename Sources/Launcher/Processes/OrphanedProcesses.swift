// Warns about processes that are still running when the program exits on its own, and are killed with it. Most are servers that
// daemonize by default.

import Glibc
import SystemIO

struct OrphanedProcesses {
    struct Process {
        let name: String
        /// Whether the process has its own session, as a daemon does.
        var isDetached = false
        /// Whether the process is running or waiting for disk I/O (state R or D).
        var isBusy = false
    }

    /// The grace period for processes that are about to exit. Polling stops once all have been idle for `quiet` checks, or after
    /// `most` checks. `pause` is the time between checks, in microseconds.
    private static let grace: (pause: useconds_t, quiet: Int, most: Int) = (5_000, 10, 400)
    /// Helper daemons that are started on demand. Killing one causes no warning, unless it was run as the workload's program.
    private static let helpers: Set<String> = [
        "ssh-agent", "gpg-agent", "dirmngr", "scdaemon", "keyboxd", "dbus-daemon", "dbus-launch",
        "git-credential-",
    ]

    /// The base name of the command.
    let program: String
    /// Whether the program is a helper daemon that has executed another command, as `ssh-agent COMMAND` does.
    private var isWrapper = false

    init(program: String) { self.program = program.split(separator: "/").last.map(String.init) ?? program }

    /// Records whether the program started as one of the daemons listed in `helpers`, and then replaced itself with another
    /// command. For example, `ssh-agent COMMAND` does so. Must be called before `process` is reaped.
    mutating func recordWhetherProgramIsWrapper(process: pid_t) {
        guard OrphanedProcesses.helpers.contains(program),
            let name = FileBytes.readText("/proc/\(process)/comm")
        else {
            return
        }
        isWrapper = name != program + "\n"
    }

    /// Prints which processes will be killed, and how to keep them running. Called by init, whose /proc lists the workload's processes.
    ///
    /// - Parameter sessions: the sessions of separately started programs, which are ignored.
    func warnAboutRemainingProcesses(ignoringSessions sessions: Set<pid_t>) {
        var processes = excludingOnDemandDaemons(OrphanedProcesses.liveProcesses(ignoringSessions: sessions))
        var quiet = 0
        for _ in 0..<OrphanedProcesses.grace.most
        where !processes.isEmpty && quiet < OrphanedProcesses.grace.quiet {
            usleep(OrphanedProcesses.grace.pause)
            processes = excludingOnDemandDaemons(OrphanedProcesses.liveProcesses(ignoringSessions: sessions))
            quiet = processes.contains(where: \.isBusy) ? 0 : quiet + 1
        }
        if let text = warningText(processes) { StandardStreams.printError(text) }
    }

    func excludingOnDemandDaemons(_ processes: [Process]) -> [Process] {
        processes.filter { !OrphanedProcesses.helpers.contains($0.name) || $0.name == program && !isWrapper }
    }

    func warningText(_ processes: [Process]) -> String? {
        guard !processes.isEmpty else { return nil }
        let count = processes.count == 1 ? "a process" : "\(processes.count) processes"
        let names = Set(processes.map(\.name)).sorted().prefix(5).joined(separator: ", ")
        return
            "killed \(count) that \(program) left behind (\(names)): a workload stops when its "
            + "main process exits; \(adviceToKeepRunning(processes))"
    }

    /// The warning for a service that ran as PID 1 and exited successfully right after starting.
    var earlyExitWarning: String {
        "\(program) exited immediately, which stopped all its processes; if it starts a daemon, "
            + "keep the daemon in the foreground"
            + (OrphanedProcesses.foreground[program].map { ": \($0)" } ?? "")
    }

    /// Returns advice on keeping `processes` running. A shell's background job isn't a daemon, so a foreground option wouldn't help it.
    private func adviceToKeepRunning(_ processes: [Process]) -> String {
        let daemons = processes.filter {
            $0.isDetached || $0.name == program && OrphanedProcesses.foreground[program] != nil
        }
        .map(\.name)
        guard let first = daemons.first else {
            return "to keep \(processes[0].name) running, make \(program) wait for it"
        }
        for name in [program] + daemons {
            if let way = OrphanedProcesses.foreground[name] {
                return "keep \(name) in the foreground: \(way)"
            }
        }
        return "to keep \(first) running, start it in the foreground"
    }

    /// Returns the live processes of this PID namespace, except the current process (init) and those in `sessions`.
    private static func liveProcesses(ignoringSessions sessions: Set<pid_t>) -> [Process] {
        FileBytes.entryNames(inDirectory: "/proc").compactMap { pid_t($0) }.sorted().filter { $0 != getpid() }
            .compactMap {
                process in
                guard let status = ProcessStatus(of: process), !"ZX".utf8.contains(status.state),
                    status.session.map(sessions.contains) != true
                else { return nil }
                // Session 0 is the launcher's session, which has no ID in this PID namespace.
                return Process(
                    name: status.name, isDetached: status.session != 0,
                    isBusy: "RD".utf8.contains(status.state))
            }
    }

    /// How to keep each well-known server in the foreground, keyed by process name.
    private static let foreground = [
        "apache2": "apache2 -DFOREGROUND", "apachectl": "apachectl -DFOREGROUND", "chronyd": "chronyd -d",
        "cron": "cron -f", "crond": "crond -n", "dnsmasq": "dnsmasq --keep-in-foreground",
        "dovecot": "dovecot -F", "dropbear": "dropbear -F", "epmd": "epmd without -daemon",
        "freeradius": "freeradius -f", "gunicorn": "gunicorn without --daemon", "haproxy": "haproxy -db",
        "httpd": "httpd -DFOREGROUND", "keepalived": "keepalived -n", "lighttpd": "lighttpd -D",
        "memcached": "memcached without -d", "mongod": "mongod without --fork",
        "mosquitto": "mosquitto without -d", "named": "named -f", "nginx": "nginx -g 'daemon off;'",
        "nmbd": "nmbd --foreground --no-process-group", "nscd": "nscd -F", "ntpd": "ntpd -n",
        "php-fpm": "php-fpm --nodaemonize", "postfix": "postfix start-fg",
        "postgres": "postgres itself instead of pg_ctl", "proftpd": "proftpd -n",
        "redis-server": "redis-server --daemonize no", "rsync": "rsync --daemon --no-detach",
        "rsyslogd": "rsyslogd -n", "slapd": "slapd -d 0", "smbd": "smbd --foreground --no-process-group",
        "snmpd": "snmpd -f", "squid": "squid --foreground", "sshd": "sshd -D", "ssh-agent": "ssh-agent -D",
        "stunnel": "foreground = yes in its configuration",
        "stunnel4": "foreground = yes in its configuration",
        "supervisord": "supervisord -n", "syslog-ng": "syslog-ng -F", "tinyproxy": "tinyproxy -d",
        "tor": "tor --RunAsDaemon 0", "unbound": "unbound -d",
        "valkey-server": "valkey-server --daemonize no",
        "varnishd": "varnishd -F", "vsftpd": "vsftpd -obackground=NO", "xinetd": "xinetd -dontfork",
    ]
}
