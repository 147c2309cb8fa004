package main

// A watcher waits for the next value of a watch.
type watcher func() ([]byte, error)

// watchPuts opens the watchers, and returns a put that ends when all of them have its value.
func watchPuts(w workload, put operation, open func() (watcher, error)) (operation, error) {
	watchers := make([]watcher, w.count)
	err := forEach(1, w.count, func(_, index int) (err error) {
		watchers[index], err = open()
		return err
	})
	return func(caller int) error {
		if err := put(caller); err != nil {
			return err
		}
		for _, next := range watchers {
			value, err := next()
			if err := expect(len(value), len(w.value), err); err != nil {
				return err
			}
		}
		return nil
	}, err
}
