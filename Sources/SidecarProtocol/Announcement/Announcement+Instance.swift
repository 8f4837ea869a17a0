import Workloads

extension Announcement {
    /// The key of the announcement extension that holds the instance's tag.
    private static let instanceKey = "instance"

    package mutating func set(tag: InstanceAddressTag?) {
        extensions[Announcement.instanceKey] = tag.map { InstanceAddressInfo($0).encoded }
    }

    /// The instance's tag, or nil if the instance uses its workload's shared address.
    package var tag: InstanceAddressTag? {
        extensions[Announcement.instanceKey].flatMap { InstanceAddressInfo(parsing: $0) }?.tag
    }
}
