// Resolves a workload's devices on this host into mounts, environment variables and supplementary groups.

import Glibc
import SystemIO
import Workloads

struct DeviceAccessPlan {
    private(set) var volumes: [MountedVolume] = []
    private(set) var edits = CDIContainerEdits()
    /// The Unix groups that give access to the devices. The user inside the image is added to these groups. Empty unless the
    /// launcher runs as root.
    private(set) var groups: [UInt32] = []
    /// Whether the program must keep the supplementary groups of the non-root user who launches it, because a device is accessed
    /// through a group such as dialout. The user namespace can inherit such a group but can't map it.
    private(set) var keepsGroups = false

    init(_ settings: ImageSettings, programs: ExecutableLocator) throws(LaunchFailure) {
        var names: [String] = []
        for device in settings.devices {
            guard case .path(let path, let target, let permissions) = device else {
                names.append(device.hostDeviceName)
                continue
            }
            try addDeviceNode(.init(path, at: target))
            if !permissions.contains("w") || !permissions.contains("r") {
                StandardStreams.printError(
                    "\(device.spelling): cannot enforce :\(permissions); the program has your user's access"
                )
            }
        }
        // Look for devices among the volumes too. A compose file's devices are encoded as volumes, so that hosts running earlier
        // releases understand them.
        for volume in settings.volumes {
            guard case .path(let path) = volume.source, HostDevice.isHardwareDevicePath(path) else {
                continue
            }
            recordDeviceGroups(at: try DeviceAccessPlan.resolveDevicePath(path).path)
        }
        if !names.isEmpty { try addCDIDevices(named: names, programs) }
    }

    /// Adds the environment variables from the CDI (Container Device Interface) files. These override the image's variables, but
    /// not the variables that the workload's config sets (`own`).
    func addCDIVariables(to variables: inout WorkloadEnvironment, unlessSetIn own: [String]) {
        for variable in edits.environment {
            let name = variable.prefix { $0 != "=" } + "="
            if !own.contains(where: { $0.hasPrefix(name) }) { variables.set(OSString(variable)) }
        }
    }

    /// Appends the driver's library directories to LD_LIBRARY_PATH, because the image's ld.so cache doesn't list them.
    func appendDriverLibraryPaths(to variables: inout WorkloadEnvironment) {
        guard !edits.libraryDirectories.isEmpty else { return }
        let directories =
            [variables.value("LD_LIBRARY_PATH") ?? []] + edits.libraryDirectories.map { Array($0.utf8) }
        let path = directories.filter { !$0.isEmpty }.joined(separator: [UInt8(ascii: ":")])
        variables.set(OSString(Array("LD_LIBRARY_PATH=".utf8) + path))
    }

    private mutating func addCDIDevices(named names: [String], _ programs: ExecutableLocator)
        throws(LaunchFailure)
    {
        var output: [UInt8] = []
        _ = try ProgramSpawner.run(
            [try programs.meshExecutablePath("mesh"), CDIContainerEdits.subcommand] + names, output: &output)
        guard let edits = CDIContainerEdits(canonical: output) else {
            throw LaunchFailure("cannot read the CDI files", fix: "install all mesh executables together")
        }
        guard edits.failure.isEmpty else { throw LaunchFailure(edits.failure, fix: "") }
        self.edits = edits
        for note in Set(edits.notes).sorted() { StandardStreams.printError(note) }
        if geteuid() == 0 { groups += edits.groups }
        for node in edits.nodes { try addDeviceNode(node) }
        for mount in edits.readOnlyMounts + edits.writableMounts {
            guard let (path, _) = PathMaskPlan.realPathAndKind(mount.source) else {
                throw LaunchFailure(
                    "\(mount.source) does not exist, but "
                        + "the CDI file for \(names.joined(separator: ", ")) lists it",
                    fix: "regenerate the CDI file after each driver update")
            }
            addMount(path, at: mount.target, isReadOnly: !edits.writableMounts.contains(mount))
        }
    }

    private mutating func addDeviceNode(_ node: CDIContainerEdits.Mount) throws(LaunchFailure) {
        let (path, kind) = try DeviceAccessPlan.resolveDevicePath(node.source)
        guard kind == .directory || DeviceAccessPlan.owningGroupID(ofDeviceAt: path) != nil else {
            throw LaunchFailure("\(node.source) is not a device", fix: "mount it as a volume instead")
        }
        guard kind == .directory || access(path, R_OK) == 0 || access(path, W_OK) == 0 else {
            let group = DeviceAccessPlan.owningGroupID(ofDeviceAt: path).flatMap {
                $0 == 0 ? nil : getgrgid($0)
            }
            throw LaunchFailure(
                "no permission to open the device \(node.source)",
                fix: group.map {
                    "as root: usermod -aG \(String(cString: $0.pointee.gr_name)) USER, and log in again"
                }
                    ?? "add a udev rule that assigns the device to one of your groups")
        }
        recordDeviceGroups(at: path)
        addMount(path, at: node.target, isReadOnly: false)
    }

    private mutating func addMount(_ path: String, at target: String, isReadOnly: Bool) {
        volumes.removeAll { $0.target == target }
        volumes.append(MountedVolume(source: .host(path), target: target, isReadOnly: isReadOnly))
    }

    /// Records the group that owns a device, or each device in a directory such as /dev/dri or /dev/bus/usb.
    private mutating func recordDeviceGroups(at path: String, depth: Int = 0) {
        guard let group = DeviceAccessPlan.owningGroupID(ofDeviceAt: path) else {
            guard depth < 2 else { return }
            for name in FileBytes.entryNames(inDirectory: path) {
                recordDeviceGroups(at: "\(path)/\(name)", depth: depth + 1)
            }
            return
        }
        guard group != 0, !groups.contains(group) else { return }
        if geteuid() == 0 {
            groups.append(group)
        } else {
            var own = [gid_t](repeating: 0, count: Int(max(0, getgroups(0, nil))))
            if getgroups(Int32(own.count), &own) > 0, own.contains(group) { keepsGroups = true }
        }
    }

    /// Returns the group that owns the device at `path`, or nil if the file is not a character or block device.
    private static func owningGroupID(ofDeviceAt path: String) -> gid_t? {
        var status = stat()
        return lstat(path, &status) == 0 && [S_IFCHR, S_IFBLK].contains(status.st_mode & S_IFMT)
            ? status.st_gid : nil
    }

    private static func resolveDevicePath(_ path: String) throws(LaunchFailure) -> (
        path: String, kind: PathMaskPlan.PathFileType
    ) {
        guard let found = PathMaskPlan.realPathAndKind(path) else {
            throw LaunchFailure(
                "the device \(path) does not exist", fix: "attach it, or remove it from the config")
        }
        return found
    }
}
