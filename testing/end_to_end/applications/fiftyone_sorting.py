"""FiftyOne's `sort()` expression, which it implements in server-side JavaScript, and `quantiles()`, which uses it."""

from fiftyone_common import animals, load


def main() -> None:
    fo = load()
    dataset = animals(fo)
    print("quantiles", dataset.quantiles("guess.detections.confidence", [0.25, 0.5]))
    view = dataset.set_field("guess.detections", fo.ViewField("detections").sort(key="confidence"))
    print("sorted", view.values("guess.detections.confidence"))


if __name__ == "__main__":
    main()
