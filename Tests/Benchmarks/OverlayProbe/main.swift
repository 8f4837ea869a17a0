// OverlayProbe PICTURE NODES…: how updates spread among so many simulated nodes, as a table and an SVG; `-` for no picture.
// OverlayProbe hosts COUNT SECONDS: what so many whole nodes say to each other while nothing happens.
// OverlayProbe guests COUNT HOSTS: the memory and traffic of whole nodes with so many idle guests.
// OverlayProbe pools COUNT: discovery and trust among so many whole nodes in linked pools; fails if an expectation isn't met.

import Glibc
import Simulator

/// The results of one world.
struct Row {
    let nodes: Int
    let calm: OverlayFigures
    let loss: OverlayFigures
}

/// Seconds since the machine's start, for the time that a world takes.
func machineTime() -> Double {
    var time = timespec()
    clock_gettime(CLOCK_MONOTONIC, &time)
    return Double(time.tv_sec) + Double(time.tv_nsec) / 1e9
}

func largestMemory() -> Int {
    var usage = rusage()
    getrusage(__rusage_who_t(RUSAGE_SELF.rawValue), &usage)
    return usage.ru_maxrss >> 10
}

func cell(_ seconds: Double?) -> String { seconds.map { "\($0) s" } ?? "never" }

func explore(_ count: Int) -> Row {
    let begin = machineTime()
    var world = OverlayWorld(OverlaySettings(nodes: count))
    world.form(seconds: 8, updates: 10)
    world.reset()
    let first = world.items.count
    world.tell(5, every: 1_000)
    let bytes = OverlaySpread(world.nodes.map { Double($0.sentBytes) / 5 })
    let messages = OverlaySpread(world.nodes.map { Double($0.sentMessages) / 5 })
    world.run(milliseconds: 2_000)
    let calm = world.figures(since: first)
    let links = OverlaySpread(world.nodes.map { Double($0.links) })
    world.lose(percent: 30)
    // Within the time in which nobody has noticed yet.
    let loss = world.tell(1, every: 0, then: 8_000)
    print(
        "| \(count) | \(links) | \(cell(calm.to99)) / \(cell(calm.to999)), \(calm.missing) missing "
            + "| \(cell(loss.to99)) / \(cell(loss.to999)), \(loss.missing) missing | \(bytes) | \(messages) "
            + "| \(Int(machineTime() - begin)) s, \(largestMemory()) MiB |")
    fflush(nil)
    return Row(nodes: count, calm: calm, loss: loss)
}

if CommandLine.arguments.dropFirst().first == "hosts" {
    let numbers = CommandLine.arguments.dropFirst(2).compactMap { Int($0) }
    guard numbers.count == 2, 2...256 ~= numbers[0], 1...3_600 ~= numbers[1] else {
        fatalError("usage: OverlayProbe hosts COUNT SECONDS, 2 to 256 of them for an hour at most")
    }
    measureHosts(numbers[0], seconds: UInt64(numbers[1]))
    exit(0)
}
if CommandLine.arguments.dropFirst().first == "guests" {
    let numbers = CommandLine.arguments.dropFirst(2).compactMap { Int($0) }
    guard numbers.count == 2, 20...20_000 ~= numbers[0], 1...256 ~= numbers[1] else {
        fatalError("usage: OverlayProbe guests COUNT HOSTS, with 20 to 20000 guests and 1 to 256 hosts")
    }
    try measureGuests(numbers[0], hosts: numbers[1])
    exit(0)
}
if CommandLine.arguments.dropFirst().first == "pools" {
    let numbers: [Int] = CommandLine.arguments.dropFirst(2).compactMap { Int($0) }
    guard numbers.count == 1, 1_000...20_000 ~= numbers[0] else {
        fatalError("usage: OverlayProbe pools COUNT, with 1000 to 20000 hosts")
    }
    exit(try measurePools(hosts: numbers[0]) ? 0 : 1)
}
let counts = CommandLine.arguments.dropFirst(2).compactMap { Int($0) }
guard !counts.isEmpty, counts.allSatisfy({ 50...2_000_000 ~= $0 }) else {
    fatalError("usage: OverlayProbe PICTURE NODES…, from 50 to 2000000 of them")
}
print(
    "| nodes | links | 99 % / 99.9 % reached | and right after 30 % vanished | sent, B/s | messages/s | took |"
)
print("| --- | --- | --- | --- | --- | --- | --- |")
let rows = counts.map(explore)
let path = CommandLine.arguments[1]
if path != "-" {
    guard let file = fopen(path, "w") else { fatalError("can't write \(path)") }
    fputs(Picture.svg(rows), file)
    fclose(file)
}
