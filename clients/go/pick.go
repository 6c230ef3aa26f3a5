package quorate

import (
	"math"
	"math/rand/v2"
	"slices"

	"github.com/zeebo/xxh3"
)

// instanceList is one state of a service, prepared for picks.
type instanceList struct {
	all []Instance
	// callable are those with a port and a weight.
	callable []Instance
	// preferred are the callable instances in the preferred zone, or else in the region, or else all.
	preferred weighted[Instance]
	options   *Options
}

func newInstanceList(all []Instance, options *Options) *instanceList {
	callable := filtered(all, func(instance Instance) bool {
		return instance.Weight > 0 && len(instance.Endpoints) > 0 &&
			instance.Endpoints[0].Protocol != "no-port" && instance.Endpoints[0].Protocol != "health-check"
	})
	nearest := filtered(callable, func(instance Instance) bool {
		return options.PreferZone != "" && instance.Zone == options.PreferZone
	})
	if len(nearest) == 0 {
		nearest = filtered(callable, func(instance Instance) bool {
			return options.PreferRegion != "" && instance.Region == options.PreferRegion
		})
	}
	if len(nearest) == 0 {
		nearest = callable
	}
	list := &instanceList{all: all, callable: callable, options: options}
	for _, instance := range nearest {
		list.preferred.add(instance, uint64(instance.Weight))
	}
	return list
}

func filtered(instances []Instance, keep func(Instance) bool) []Instance {
	return slices.DeleteFunc(slices.Clone(instances), func(instance Instance) bool { return !keep(instance) })
}

// weighted picks items in proportion to their weights.
type weighted[T any] struct {
	items []T
	// ends has the sum of the weights up to and including each item.
	ends []uint64
}

func (w *weighted[T]) add(item T, weight uint64) {
	if !w.isEmpty() {
		weight += w.ends[len(w.ends)-1]
	}
	w.items = append(w.items, item)
	w.ends = append(w.ends, weight)
}

func (w *weighted[T]) isEmpty() bool {
	return len(w.items) == 0
}

func (w *weighted[T]) pick() T {
	index, _ := slices.BinarySearch(w.ends, 1+rand.Uint64N(w.ends[len(w.ends)-1]))
	return w.items[index]
}

// pickByHash is weighted rendezvous hashing, bit for bit as in the members: each instance draws from an exponential
// distribution with its weight as the rate, and the lowest value wins.
func pickByHash(instances []Instance, key string) Instance {
	seed := xxh3.HashString(key)
	var best Instance
	lowest := math.Inf(1)
	for _, instance := range instances {
		uniform := float64(xxh3.HashStringSeed(instance.Id, seed)>>12) * 0x1p-52
		weight := float64(instance.Weight)
		// -ln(1 - x) is at least x, which saves most logarithms.
		if uniform > lowest*weight {
			continue
		}
		if value := -ln(1-uniform) / weight; value < lowest {
			best = instance
			lowest = value
		}
	}
	return best
}

// ln is the logarithm of the members, which is the same on all machines. The conversions prevent fused operations.
func ln(number float64) float64 {
	halvings := 0.0
	for number <= math.Sqrt2/2 {
		number *= 2
		halvings++
	}
	ratio := (number - 1) / (number + 1)
	square := ratio * ratio
	sum := 0.0
	for divisor := 19.0; divisor > 0; divisor -= 2 {
		sum = float64(sum*square) + 1/divisor
	}
	return float64(2*ratio*sum) - float64(halvings*math.Ln2)
}
