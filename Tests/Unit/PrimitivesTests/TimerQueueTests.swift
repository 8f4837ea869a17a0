import Primitives
import SeededInput
import Testing

struct TimerQueueTests {
    @Test(
        "timers that are set, moved and removed at random come due as a plain table says", arguments: [3, 40])
    func asTable(names: Int) {
        var numbers = SeededNumbers(state: 47)
        var queue = TimerQueue<Int, Int>()
        var table: [Int: Int] = [:]
        for _ in 0..<20_000 {
            let name = numbers.below(names)
            let time = numbers.below(30)
            let earliest = table.values.min()
            switch numbers.below(8) {
            case 0: #expect(queue.next == earliest)
            case 1:
                let due = queue.popDue(at: time).map { table.removeValue(forKey: $0) ?? -1 }
                #expect(due == earliest.flatMap { $0 <= time ? $0 : nil })
            case 2, 3:
                queue.remove(name)
                table[name] = nil
            default:
                queue.set(name, at: time)
                table[name] = time
            }
        }
    }
}
