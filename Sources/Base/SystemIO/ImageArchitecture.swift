import Glibc

/// CPU architectures, by the names that container images use for them.
package enum ImageArchitecture {
    package static let own: String = {
        var name = utsname()
        uname(&name)
        let machine = withUnsafeBytes(of: name.machine) {
            String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self)
        }
        return ["x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armv6l": "arm", "i686": "386"][
            machine]
            ?? machine
    }()

    /// Returns whether programs of this architecture can run here, natively or through a QEMU emulator that is registered with
    /// the kernel.
    package static func canRun(_ architecture: String) -> Bool {
        let machines = ["amd64": "x86_64", "arm64": "aarch64", "386": "i386"]
        return architecture.isEmpty || architecture == own || own == "amd64" && architecture == "386"
            || access("/proc/sys/fs/binfmt_misc/qemu-\(machines[architecture] ?? architecture)", F_OK) == 0
    }
}
