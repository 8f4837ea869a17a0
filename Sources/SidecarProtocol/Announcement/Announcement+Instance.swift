import Workloads

extension Announcement {
    /// The key of the announcement extension that holds the instance's tag.
    private static let instanceKey = "instance"

    package mutating func setInstanceAddressTag(_ tag: InstanceAddressHashInput?) {
        extensions[Announcement.instanceKey] = tag.map { InstanceAddressAndDNSInfo($0).encoded }
    }

    /// The value that sidecars hash to compute this instance's own address. Nil if the instance uses its workload's shared
    /// address, or if the announcement isn't on the workload's service topic.
    package var tag: InstanceAddressHashInput? {
        extensions[Announcement.instanceKey].flatMap { InstanceAddressAndDNSInfo(parsing: $0) }?.tag
    }
}
